"""Collects the Redis addresses of a cluster's members in the loop's `AddressBook`, and builds tables from it.

Each host announces its own Redis address whenever it connects to a peer. The address never changes while the host runs,
and is never relayed. The message is a roster (`_host/state/roster.pyx`) with only the sender, so it has the same limits
and checks. Its id is ignored: the connection identifies the sender, whose id may change.

Threads that serve clients never see `AddressBook`. They get immutable, reference-counted tables.
"""

from libc.stdint cimport int32_t
from libc.string cimport memcmp, memset, strcmp

from tenure._core.blob cimport blob_new
from tenure._host.state.compiled cimport (
    ROSTER_MALFORMED, ROSTER_MEMBERS, roster_encode, roster_find, roster_merge, roster_release, roster_set_own, roster_split,
)
from tenure._net.compiled cimport PeerStatistics, transport_send_data, transport_statistics
from tenure._raft.types cimport Configuration


cdef enum:
    ANY_ID = 1


# ---- known addresses

cdef RosterCode book_set_own(AddressBook* b, const char* address, size_t size) noexcept nogil:
    b.revision += 1
    return roster_set_own(&b.own, ANY_ID, 0, address, size)


cdef void book_greet(const AddressBook* b, Transport* t, uint32_t kind, uint64_t peer) noexcept nogil:
    cdef Vec[char] bytes
    memset(&bytes, 0, sizeof(bytes))
    if roster_encode(&b.own, &bytes):
        transport_send_data(t, peer, kind, bytes.data, <uint32_t>bytes.size, NULL, 0)
    bytes.release()


cdef size_t heard_at(const AddressBook* b, uint64_t id) noexcept nogil:
    cdef size_t at = 0
    while at < b.heard.size and b.heard.data[at].id != id:
        at += 1
    return at


cdef void book_data(AddressBook* b, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil:
    cdef size_t at = heard_at(b, peer)
    cdef RosterEntry word
    cdef Roster told
    memset(&told, 0, sizeof(told))
    if roster_merge(&told, bytes, size) != ROSTER_MALFORMED:
        memset(&word, 0, sizeof(word))
        if told.entries.size == 1:
            word = told.entries.data[0]
        word.id = peer
        if word.address[0] == 0:
            if at < b.heard.size:
                b.heard.remove(at)
                b.revision += 1
        elif at == b.heard.size:
            if b.heard.size < ROSTER_MEMBERS and b.heard.push(word):
                b.revision += 1
        elif strcmp(b.heard.data[at].address, word.address) != 0:
            b.heard.data[at] = word
            b.revision += 1
    roster_release(&told)


cdef void book_release(AddressBook* b) noexcept nogil:
    roster_release(&b.own)
    b.heard.release()


# ---- tables

cdef const RosterEntry* entry_of(const AddressBook* b, const Member* m, uint64_t id) noexcept nogil:
    cdef size_t at
    if id == m.id:
        return roster_find(&b.own, ANY_ID)
    at = heard_at(b, id)
    return &b.heard.data[at] if at < b.heard.size else NULL


cdef bint is_connected(const Member* m, uint64_t id) noexcept nogil:
    cdef PeerStatistics statistics
    return id == m.id or (transport_statistics(m.transport, id, &statistics) and statistics.connected)


cdef Blob* addresses_new(const AddressBook* b, const Member* m) noexcept nogil:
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
        table.usable += is_connected(m, configuration.voters[k])
    for i in range(members):
        entry = entry_of(b, m, m.raft.progress.data[i].id)
        if entry == NULL:
            continue
        address = <MemberAddress*>(table + 1) + table.count
        table.count += 1
        address.id = m.raft.progress.data[i].id
        address.connected = is_connected(m, address.id)
        if m.raft.lead == m.id and address.id != m.id:
            address.reached = m.raft.progress.data[i].match
        roster_split(entry, address.host, &address.port)
    return blob


cdef bint addresses_equal(Blob* one, Blob* other) noexcept nogil:
    return one != NULL and other != NULL and one.size == other.size and memcmp(one.bytes(), other.bytes(), one.size) == 0


cdef const MemberAddress* addresses_of(const AddressTable* table) noexcept nogil:
    return <const MemberAddress*>(table + 1)


cdef const MemberAddress* addresses_leader(const AddressTable* table) noexcept nogil:
    cdef const MemberAddress* all
    cdef uint32_t i
    if table == NULL or table.leader == 0:
        return NULL
    all = addresses_of(table)
    for i in range(table.count):
        if all[i].id == table.leader:
            return &all[i]
    return NULL
