"""Collects the Redis addresses of a cluster's members in the loop's `KnownAddresses`, and builds lookup tables from it.

Each host announces its own Redis address whenever it connects to a peer. The address never changes while the host runs,
and is never relayed. The announcement is a one-entry roster (`_host/state/roster.pyx`), so it has a roster's limits
and checks. The entry's member id is ignored: the connection identifies the sender, whose id may change.

Threads that serve clients never see `KnownAddresses`. They get immutable, reference-counted tables.
"""

from libc.stdint cimport int32_t
from libc.string cimport memcmp, memset, strcmp

from tenure._core.blob cimport blob_new
from tenure._host.state.compiled cimport (
    MAX_ROSTER_MEMBERS, ROSTER_MALFORMED, roster_encode, roster_find, roster_merge, roster_release, roster_set_own,
    roster_split_address,
)
from tenure._net.compiled cimport PeerStatistics, transport_peer_statistics, transport_send_data
from tenure._raft.types cimport Configuration


cdef enum:
    OWN_ADDRESS_ID = 1


# ---- known addresses

cdef RosterCode set_own_address(KnownAddresses* b, const char* address, size_t size) noexcept nogil:
    b.revision += 1
    return roster_set_own(&b.own_address, OWN_ADDRESS_ID, 0, address, size)


cdef void announce_address(const KnownAddresses* b, Transport* t, uint32_t kind, uint64_t peer) noexcept nogil:
    cdef Vec[char] bytes
    memset(&bytes, 0, sizeof(bytes))
    if roster_encode(&b.own_address, &bytes):
        transport_send_data(t, peer, kind, bytes.data, <uint32_t>bytes.size, NULL, 0)
    bytes.release()


cdef size_t announced_position(const KnownAddresses* b, uint64_t id) noexcept nogil:
    cdef size_t at = 0
    while at < b.announced.size and b.announced.data[at].id != id:
        at += 1
    return at


cdef void receive_address(KnownAddresses* b, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil:
    cdef size_t at = announced_position(b, peer)
    cdef RosterEntry word
    cdef Roster told
    memset(&told, 0, sizeof(told))
    if roster_merge(&told, bytes, size) != ROSTER_MALFORMED:
        memset(&word, 0, sizeof(word))
        if told.entries.size == 1:
            word = told.entries.data[0]
        word.id = peer
        if word.address[0] == 0:
            if at < b.announced.size:
                b.announced.remove(at)
                b.revision += 1
        elif at == b.announced.size:
            if b.announced.size < MAX_ROSTER_MEMBERS and b.announced.push(word):
                b.revision += 1
        elif strcmp(b.announced.data[at].address, word.address) != 0:
            b.announced.data[at] = word
            b.revision += 1
    roster_release(&told)


cdef void known_addresses_release(KnownAddresses* b) noexcept nogil:
    roster_release(&b.own_address)
    b.announced.release()


# ---- tables

cdef const RosterEntry* find_roster_entry(const KnownAddresses* b, const Member* m, uint64_t id) noexcept nogil:
    cdef size_t at
    if id == m.id:
        return roster_find(&b.own_address, OWN_ADDRESS_ID)
    at = announced_position(b, id)
    return &b.announced.data[at] if at < b.announced.size else NULL


cdef bint is_connected(const Member* m, uint64_t id) noexcept nogil:
    cdef PeerStatistics statistics
    return id == m.id or (transport_peer_statistics(m.transport, id, &statistics) and statistics.connected)


cdef Blob* addresses_new(const KnownAddresses* b, const Member* m) noexcept nogil:
    cdef size_t members = m.raft.progress.size, i
    cdef uint32_t size = <uint32_t>(sizeof(AddressTable) + members * sizeof(MemberAddress))
    cdef Blob* blob = blob_new(NULL, size)
    cdef const Configuration* configuration = &m.raft.configuration
    cdef const RosterEntry* entry
    cdef AddressTable* table
    cdef int32_t k
    cdef MemberAddress* address
    if blob == NULL:
        return NULL
    memset(blob.bytes(), 0, size)                         # also zero the padding, because tables are compared as bytes
    table = <AddressTable*>blob.bytes()
    table.self_id = m.id
    table.leader = m.raft.lead
    table.quorum = configuration.voters_count // 2 + 1
    for k in range(configuration.voters_count):
        table.connected_voters += is_connected(m, configuration.voters[k])
    for i in range(members):
        entry = find_roster_entry(b, m, m.raft.progress.data[i].id)
        if entry == NULL:
            continue
        address = <MemberAddress*>(table + 1) + table.count
        table.count += 1
        address.id = m.raft.progress.data[i].id
        address.connected = is_connected(m, address.id)
        if m.raft.lead == m.id and address.id != m.id:
            address.last_index = m.raft.progress.data[i].match
        roster_split_address(entry, address.host, &address.port)
    return blob


cdef bint addresses_equal(Blob* one, Blob* other) noexcept nogil:
    return one != NULL and other != NULL and one.size == other.size and memcmp(one.bytes(), other.bytes(), one.size) == 0


cdef const MemberAddress* address_entries(const AddressTable* table) noexcept nogil:
    return <const MemberAddress*>(table + 1)


cdef const MemberAddress* addresses_leader(const AddressTable* table) noexcept nogil:
    cdef const MemberAddress* all
    cdef uint32_t i
    if table == NULL or table.leader == 0:
        return NULL
    all = address_entries(table)
    for i in range(table.count):
        if all[i].id == table.leader:
            return &all[i]
    return NULL
