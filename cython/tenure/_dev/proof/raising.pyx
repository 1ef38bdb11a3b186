"""Simulates a command that makes a state machine raise, so that only a leader can get past it (H76).

As in the real host (_host/machines/skipped_commands.pyx), the leader meets the command first. It proposes a decision, once per
term, and its machine waits until that entry is committed. A former leader's machine waits until some leader has passed the
command. The decision here is an empty entry, and the command is then applied after all: only the wait matters to the core.
"""

from libc.stdint cimport int64_t

from tenure._core.blob cimport Blob
from tenure._dev.proof.raft.compiled cimport raft_propose
from tenure._dev.proof.raft.types cimport ENTRY_NORMAL, LEADER, OK, Entry
from tenure._dev.proof.world cimport COUNT_RAISES, Member, World, count


cdef bint is_undecided(World* w, const Member* m, const Entry* entry) noexcept nogil:
    if entry.index <= w.max_applied or entry.kind != ENTRY_NORMAL or entry.data == NULL:
        return False
    if w.next_command_raises and w.raising_index <= w.max_applied:
        count(w, COUNT_RAISES)
        w.next_command_raises = False
        w.raising_index = entry.index
    return entry.index == w.raising_index and not (
        has_proposed_decision(w, m) and m.raft.log.committed >= m.decision_index)


cdef bint has_proposed_decision(const World* w, const Member* m) noexcept nogil:
    return m.raft.role == LEADER and m.decision_term == m.raft.term and m.decision_index > w.raising_index


cdef size_t count_decided_entries(World* w, Member* m, size_t batch) noexcept nogil:
    """How many of the next `batch` entries the machine can apply. If none, the core learns which command it waits for."""
    cdef size_t decided = 0
    while decided < batch and not is_undecided(w, m, &m.apply_queue.data[decided]):
        decided += 1
    m.raft.undecided_index = w.raising_index if decided == 0 else 0
    return decided


cdef void propose_decision(World* w, Member* m, int64_t now_ns) noexcept nogil:
    cdef Blob* empty = NULL
    if not has_proposed_decision(w, m) and raft_propose(m.raft, &empty, 1, now_ns, &m.decision_index) == OK:
        m.decision_term = m.raft.term
