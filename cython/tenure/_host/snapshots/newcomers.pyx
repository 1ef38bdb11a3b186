"""Sends a snapshot when replaying old entries could leave a peer in a different state than the leader:

- A member with an empty log applies them to the state of its own new object, whose `__init__` may have changed.
- After a deployment, the peer runs them with new code, while this leader has started from a state that old code made.

The leader drops the messages with those entries, and Raft retries them as if they were lost. Meanwhile the leader takes a
snapshot, unless it has a recent enough one, and compacts the entries. Raft then offers the snapshot.

Only entries that are applied here are held back, so a commit never waits for itself. If this member cannot take a snapshot,
the peer gets the entries.
"""

from libc.stdint cimport uint64_t

from tenure._host.machines.compiled cimport has_code_changed
from tenure._host.state.compiled cimport Member
from tenure._raft.compiled cimport is_voter, log_term, raft_record_snapshot
from tenure._raft.types cimport MSG_APP, MSG_SNAP, Message


cdef bint is_fresh_founder(const Member* m, uint64_t peer) noexcept nogil:
    """Whether the peer has just founded the group. Only a founder can be a voter while its log is empty."""
    cdef uint64_t term
    return log_term(&m.raft.log, 1, &term) and term == m.raft.term and is_voter(m.raft, peer)


cdef uint64_t needed_snapshot_index(const Member* m, uint64_t peer, uint64_t after) noexcept nogil:
    """Return the index that a snapshot must cover for a peer whose log ends at `after`, or 0 if it needs no snapshot."""
    if after < m.python.settings.start_index and has_code_changed(m):
        return m.python.settings.start_index
    return 1 if after == 0 and not m.python.settings.is_object and not is_fresh_founder(m, peer) else 0


cdef bint hold_back_for_snapshot(Member* m, const Message* message) noexcept nogil:
    cdef uint64_t needed = 0
    if message.type == MSG_SNAP:
        m.python.is_code_note_due = m.python.code_note_term == m.raft.term
        needed = needed_snapshot_index(m, message.to, message.snapshot.index)
    elif message.type == MSG_APP and message.entries.size:
        needed = needed_snapshot_index(m, message.to, message.index)
    if needed == 0 or needed > m.raft.log.applied or not m.python.can_dump or m.snapshots.every == 0:
        return False
    if m.snapshots.latest.index < needed:
        m.snapshots.requested_index = max(m.snapshots.requested_index, needed)
        return not m.snapshots.has_failed
    if m.python.dispatched_index >= needed:  # a rollback may still need the entries
        # Report the snapshot again: Raft rejected it earlier if its entries were not yet durable.
        raft_record_snapshot(m.raft, m.snapshots.latest.index, &m.snapshots.latest.configuration)
        m.snapshots.compact_to = max(m.snapshots.compact_to, needed)
    return True
