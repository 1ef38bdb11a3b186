"""The network between members: delay, loss, duplication, holding back, partitions. It owns the messages in flight."""

from libc.stdint cimport int32_t, int64_t

from tenure._dev.proof.raft.types cimport Message
from tenure._dev.proof.world cimport Member, World

cdef void network_send(World* w, Member* m, Message* message) noexcept nogil    # takes over the message's buffers
cdef void network_block(World* w, int32_t from_, int32_t to, int64_t from_ns, int64_t until_ns) noexcept nogil
cdef bint network_is_blocked(const World* w, int32_t from_, int32_t to) noexcept nogil
# Until `until_ns`, all messages of this direction wait behind a frame.
cdef void network_slow(World* w, int32_t from_, int32_t to, int64_t until_ns) noexcept nogil
# Whether bytes of that slow frame arrive now. They arrive even if the sender has died, as from a proxy's buffer.
cdef bint network_progresses(const World* w, int32_t from_, int32_t to) noexcept nogil
# Indexes the recorded fates of a replay. Call it once `World.fates` is filled and sorted.
cdef void network_take_fates(World* w) noexcept nogil
