"""Shows newly received entries to the store, so that readers under a grant know which keys may change.

A member examines entries only while it asks for grants, so other members pay nothing.

Loop thread only. See rule 15 in docs/internals/lease-safety.md.
"""

from libc.stdint cimport int64_t, uint64_t
from libcpp.atomic cimport memory_order_release

from tenure._host.state.compiled cimport Member
from tenure._raft.compiled cimport raft_last_index
from tenure._raft.types cimport ENTRY_NORMAL, Entry, Ready


cdef void notify_store_of_receipt(Member* m, const Ready* ready, uint64_t last) noexcept nogil:
    cdef const Entry* entry
    cdef size_t i
    for i in range(ready.entries.size if m.has_examined_all else 0):
        entry = &ready.entries.data[i]
        if entry.kind == ENTRY_NORMAL and entry.data != NULL:
            m.machine.evaluation.examine_entry(m.machine.self, entry.index, entry.data.bytes(), entry.data.size)
    m.machine.evaluation.set_received(m.machine.self, last, m.has_examined_all)


cdef void receipts_publish(Member* m, const Ready* ready) noexcept nogil:
    """Call before any message of `ready` is sent."""
    cdef uint64_t last = raft_last_index(m.raft)
    if not m.raft.held_grant.is_asking:     # as in every Ready with a snapshot; see `may_hold_grant`
        m.has_examined_all = False
    if not m.raft.held_grant.is_asking or (m.has_examined_all and ready.entries.size == 0):
        return
    if m.machine.evaluation != NULL:
        notify_store_of_receipt(m, ready, last)
    m.has_examined_all = True
    # release: a reader that sees this index also sees what the store has recorded about the entries up to `last`
    m.applied.received.store(<int64_t>last, memory_order_release)
