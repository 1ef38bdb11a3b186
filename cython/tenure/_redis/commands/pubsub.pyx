"""PUBLISH and SPUBLISH. Messages go through the log, and each member delivers a message when it applies the entry.

So a subscriber that is notified of a change can read that change on every member.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._redis.compiled cimport (
    FLAG_FAST, FLAG_PUBSUB, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_PUBSUB, Call, declare, record_write_result, reply_integer,
)
from tenure._store.state.compiled cimport Listener, put_message


cdef void publish_message(Call* c, uint32_t kind) noexcept nogil:
    cdef uint64_t count = 0
    cdef const Listener* one
    cdef size_t i
    for i in range(c.store.listeners.size):
        one = &c.store.listeners.data[i]
        count += one.count_subscribers(one.self, kind, c.arguments[1])
    if record_write_result(c, put_message(&c.store.head, kind, c.arguments[1], c.arguments[2])):
        reply_integer(c, <int64_t>count)


cdef void publish(Call* c) noexcept nogil:
    publish_message(c, TO_CHANNEL)


cdef void spublish(Call* c) noexcept nogil:
    publish_message(c, TO_SHARD)


declare(b"publish", publish, 3, FLAG_WRITE | FLAG_PUBSUB | FLAG_FAST, 0, 0, 0, GROUP_PUBSUB, b"2.0.0",
        b"Sends a message to a channel's subscribers on all members.")
declare(b"spublish", spublish, 3, FLAG_WRITE | FLAG_PUBSUB | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_PUBSUB, b"7.0.0",
        b"Sends a message to the subscribers of a shard's channel.")
