"""What a submitter tells the forwarder about repeating its command. Declarations only.

The rules are in docs/internals/design/0022-repetition.md.
"""

from libc.stdint cimport uint64_t

from tenure._core.blob cimport Blob

cdef enum SubmitFlags:
    AWAIT_APPLY = 1             # answer only once the command is applied on this member, too
    # A deduplicated request (_store/deduplication.pxd) that may block without limit. It is resent until its outcome is
    # known or its caller is gone.
    REPEATABLE = 2
    # A deduplicated request that does not block. It is resent as long as no later request of its line has overtaken it.
    ONCE = 4
    # Together with REPEATABLE or ONCE: a request to the native store that has no deduplication number yet. It gets one when
    # it leaves this process. A request evaluated here needs none.
    NUMBERED = 8
    FROM_PEER = 16              # a peer forwarded it, so only this member's own log may take it

cdef enum DeliverArgument:
    # The argument of SUBMIT_DELIVER, which Python's calls use.
    DELIVER_REPEATABLE = 1
    DELIVER_NUMBERED = 2        # submit with both REPEATABLE and NUMBERED

# Returns a new reference to a blocking command, with `waited_ms` less to wait. It still waits for at least a millisecond.
# Null without memory.
ctypedef Blob* (*Shorten)(Blob* command, uint64_t waited_ms) noexcept nogil

cdef struct Envelope:
    # How a front end's command is repeated, since the forwarder cannot parse the command. Each function may be null.
    # `repetition` is for a request that its client has numbered. It returns a new reference to the command, with that
    # request marked as a repetition, or null if out of memory.
    Blob* (*repetition)(Blob* command) noexcept nogil
    # Whether this answer only rejects the command, and so says nothing about other copies of the request.
    bint (*is_refusal)(Blob* answer) noexcept nogil
    Shorten shorten             # not null: the command may block
