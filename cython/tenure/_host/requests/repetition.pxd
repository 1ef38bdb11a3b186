"""Flags and callbacks that tell the forwarder whether and how to resend a command to the leader. Declarations only.

The rules are in docs/internals/design/0022-repetition.md.

A *deduplicated* request has a number by which the store recognizes a resend.
"""

from libc.stdint cimport uint64_t

from tenure._core.blob cimport Blob

cdef enum SubmitFlags:
    AWAIT_APPLY = 1             # answer only once the command is applied on this member, too
    # A deduplicated request (_store/deduplication.pxd) that may block without limit. It is resent until its outcome is
    # known or its caller is gone.
    REPEATABLE = 2
    # A deduplicated request that does not block. If its outcome is unknown, it is resent, unless a later request of its
    # connection already has an answer. MAX_IN_DOUBT_TERMS in deliveries.pyx limits these resends.
    ONCE = 4
    # Together with REPEATABLE or ONCE: a request to the native store that has no deduplication number yet. The
    # forwarder numbers the request when sending it to another process. A request that this member runs as leader needs
    # no number.
    NUMBERED = 8
    # a peer forwarded the command, so it is not forwarded again: it may go only into this member's own log
    FROM_PEER = 16

cdef enum DeliverArgument:
    # The values of `Submission.argument` for SUBMIT_DELIVER, by which Python code passes a command to the forwarder.
    DELIVER_REPEATABLE = 1
    DELIVER_NUMBERED = 2        # submit with both REPEATABLE and NUMBERED

# Returns a new reference to a blocking command, with its timeout reduced by `waited_ms`, to no less than a millisecond.
# Returns null if out of memory.
ctypedef Blob* (*ShortenTimeout)(Blob* command, uint64_t waited_ms) noexcept nogil

cdef struct Envelope:
    # Callbacks with which the forwarder resends a front end's command, which it cannot parse itself. Each may be null.
    # `as_retry` is for a command whose client chose the deduplication number. It returns a new reference to the
    # command, marked as a resend, or null if out of memory.
    Blob* (*as_retry)(Blob* command) noexcept nogil
    # Whether `answer` only rejects this send of the command, and so does not show whether an earlier send was executed.
    bint (*is_refusal)(Blob* answer) noexcept nogil
    ShortenTimeout shorten_timeout  # reduces the timeout of a command that may block; null = the command does not block
