"""The data frames between a follower's forwarder and the leader's `peer_requests`. Declarations only.

The follower sends a command to the leader, and the leader sends the outcome back. Each send of a command is a *copy*.
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t
from libc.string cimport memcpy

cdef enum:
    DATA_FORWARD = 1            # the kind of data frame that carries a ForwardHead and a command
    DATA_ANSWER = 2             # carries an AnswerHead and the state machine's answer
    # carries a ForwardHead, and asks the leader to cancel the blocking command that was sent with this request id
    DATA_GIVE_UP = 3

cdef enum ForwardFlags:
    # Bits of `ForwardHead.flags`.
    FORWARD_HAS_FLAGS = 1       # always set, or a leader of release c2fd04af would not send ANSWER_EMPTY and OUTCOME_DROPPED
    FORWARD_MAY_BLOCK = 2

cdef enum:
    # An `AnswerHead.code` for OUTCOME_OK with a value of zero bytes. Without this code, the frame would look like an
    # answer that has no value.
    ANSWER_EMPTY = 111

cdef struct ForwardHead:
    uint32_t group
    uint32_t flags
    uint64_t incarnation
    uint64_t request_id
    uint64_t term               # the receiver accepts the command only if it leads in this term

cdef struct AnswerHead:
    uint64_t incarnation
    uint64_t request_id
    int32_t code
    uint32_t group
    uint64_t index
    uint64_t term
    uint64_t leader


cdef inline uint32_t group_of_frame(uint32_t kind, const char* bytes, uint32_t size) noexcept nogil:
    cdef ForwardHead head
    cdef AnswerHead answer
    if kind == DATA_ANSWER and size >= sizeof(answer):
        memcpy(&answer, bytes, sizeof(answer))
        return answer.group
    if kind != DATA_ANSWER and size >= sizeof(head):
        memcpy(&head, bytes, sizeof(head))
        return head.group
    return 0
