"""Detects that a member's state differs from the leader's at the same index, and stops that member.

Every member keeps the state hashes of the last MAX_KEPT_HASHES indexes at which a batch of applied entries ended.
About once a second the leader sends its last HASHES_PER_FRAME hashes, and a follower compares those of the same index:

    own index = leader's index  =>  own hash = leader's hash

A follower applies up to the commit indexes that the leader sent. With leases, the leader's own batches ended at those
indexes, so most hashes are comparable under load. An idle group compares its last index. An index that only one side has
hashed is ignored, as are frames from a non-leader or of another term or version. A Python state machine with `state_hash`
reports hashes at indexes that are the same on all members.

Equal 64-bit hashes are good evidence, not proof. A difference is fatal: the machine is not deterministic, or memory, disk
or program are faulty, so any further answer may be wrong. It is impossible to tell which side is wrong, and the leader
wins. Loop thread only.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._host.state.compiled cimport MAX_KEPT_HASHES, Member, StateHash
from tenure._host.state.gauges cimport gauge_add, gauge_set
from tenure._net.compiled cimport transport_send_data
from tenure._raft.types cimport LEADER, OK

cdef enum:
    HASHES_VERSION = 1          # increase when the frame's format or any state machine's hash function changes
    HASHES_PER_FRAME = 64
    HASHES_INTERVAL_NS = 1_000_000_000

cdef struct HashesHead:
    uint32_t version
    uint32_t group
    uint64_t term
    uint64_t count              # the number of StateHash records that follow, sorted by index


cdef inline StateHash* hash_slot(Member* m, uint64_t number) noexcept nogil:
    return &m.hashes.ring[number % MAX_KEPT_HASHES]


cdef void divergence_add_hash(Member* m, uint64_t index, uint64_t hash) noexcept nogil:
    cdef StateHash* slot
    if m.hashes.count == 0 or hash_slot(m, m.hashes.count - 1).index < index:
        slot = hash_slot(m, m.hashes.count)
        slot.index = index
        slot.hash = hash
        m.hashes.count += 1


cdef void divergence_record(Member* m) noexcept nogil:
    if m.machine.hash != NULL:
        divergence_add_hash(m, m.raft.log.applied, m.machine.hash(m.machine.self))


cdef void divergence_tick(Member* m, int64_t monotonic_ns) noexcept nogil:
    cdef StateHash recent[HASHES_PER_FRAME]
    cdef HashesHead head
    cdef uint64_t first
    cdef size_t i
    if m.raft.role != LEADER or m.raft.failed != OK or monotonic_ns < m.hashes.due_ns or m.hashes.count == 0:
        return
    m.hashes.due_ns = monotonic_ns + HASHES_INTERVAL_NS
    head.version = HASHES_VERSION
    head.group = m.group
    head.term = m.raft.term
    head.count = min(m.hashes.count, <uint64_t>HASHES_PER_FRAME)
    first = m.hashes.count - head.count
    for i in range(head.count):
        recent[i] = hash_slot(m, first + i)[0]
    for i in range(m.raft.progress.size):
        if m.raft.progress.data[i].id != m.id:
            # a lost frame is not resent: the next one carries newer hashes
            transport_send_data(
                m.transport, m.raft.progress.data[i].id, DATA_HASHES, <const char*>&head, sizeof(head),
                <const char*>recent, <uint32_t>(head.count * sizeof(StateHash)))


cdef uint32_t divergence_group(const char* bytes, uint32_t size) noexcept nogil:
    cdef HashesHead head
    if size < sizeof(head):
        return 0xFFFFFFFF
    memcpy(&head, bytes, sizeof(head))
    return head.group


cdef bint divergence_hashes_match(Member* m, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil:
    cdef HashesHead head
    cdef StateHash told
    cdef const StateHash* own
    cdef uint64_t number = m.hashes.count, oldest, i
    memcpy(&head, bytes, sizeof(head))
    if (
            head.version != HASHES_VERSION or head.count > HASHES_PER_FRAME
            or size != sizeof(head) + head.count * sizeof(StateHash)
            or m.raft.failed != OK or m.raft.role == LEADER or peer != m.raft.lead or head.term != m.raft.term):
        return True
    oldest = number - min(number, <uint64_t>MAX_KEPT_HASHES)
    i = head.count
    while i > 0 and number > oldest:   # both members' hashes are sorted by index; compare from the end
        memcpy(&told, bytes + sizeof(head) + (i - 1) * sizeof(told), sizeof(told))
        own = hash_slot(m, number - 1)
        if own.index > told.index:
            number -= 1
            continue
        i -= 1
        if own.index < told.index:
            continue
        gauge_add(&m.gauges.hashes_compared, 1)
        if own.hash != told.hash:
            gauge_set(&m.gauges.diverged_index, own.index)
            gauge_set(&m.gauges.diverged_hash, own.hash)
            gauge_set(&m.gauges.leader_hash, told.hash)
            return False
    return True
