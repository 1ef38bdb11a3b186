"""Checks that run before Raft's own rules: founding votes, foreign groups, lost disks and lost acknowledgements."""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# A peer or a refused handshake reports that this member once acknowledged an entry. If its log ends before that entry,
# the member records this durably and stops voting until it has caught up. Otherwise nothing changes.
cdef int raft_note_acknowledged(Raft* r, uint64_t term, uint64_t index, int64_t now_ns) noexcept nogil

# OK: continue with Raft's rules, unless `done` is set. ERR_OTHER_GROUP: ignore the message.
cdef int admission_check(Raft* r, const Message* m, bint* done) noexcept nogil
