"""The network between members: delay, loss, duplication, holding back, partitions. It owns the messages in flight."""

from libc.stdint cimport int32_t, int64_t

from tenure._dev.proof.raft.types cimport Message
from tenure._dev.proof.world cimport Member, World

cdef void network_send(World* w, Member* m, Message* message) noexcept nogil    # takes over the message's buffers
cdef void network_block(World* w, int32_t from_, int32_t to, int64_t from_ns, int64_t until_ns) noexcept nogil
cdef bint network_is_blocked(const World* w, int32_t from_, int32_t to) noexcept nogil
# Until `until_ns`, all messages of this direction wait behind a frame.
cdef void network_slow(World* w, int32_t from_, int32_t to, int64_t until_ns) noexcept nogil
# Until `until_ns`, each append with entries is such a frame, and takes `append_ns`.
cdef void network_throttle(World* w, int32_t from_, int32_t to, int64_t append_ns, int64_t until_ns) noexcept nogil
# Drops the member's messages that have not arrived yet, as a host does by replacing its connections.
cdef void network_drop_queued(World* w, const Member* m) noexcept nogil
# Whether bytes of a slow frame arrive now. They arrive even if the sender has died, as from a proxy's buffer.
cdef bint network_progresses(const World* w, int32_t from_, int32_t to) noexcept nogil
# Indexes the recorded fates of a replay. Call it once `World.fates` is filled and sorted.
cdef void network_take_fates(World* w) noexcept nogil
