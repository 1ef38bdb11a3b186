"""Stops a follower whose leader lacks a committed entry.

Raft rules that out (Leader Completeness, section 5.4) as long as no disk loses synced data. It can happen after corruption
that went undetected at startup, or after a directory was replaced by an older copy. The follower would then answer reads from
a history that the group has abandoned, and its log may be the last copy of acknowledged writes.

Neither check can fail between members with healthy disks, however late a message arrives:

- A member's term is at least the term in which its committed entries were committed, and messages of lower terms are
  dropped. So the sender was elected with these entries, or has committed them itself. A leader never changes its entries.
- A leader answers a read only after it has committed an entry of its own term, and a quorum was still in that term
  after the read began. The asker may be part of that quorum (reads.pyx). So the leader's commit index covers all that any
  member had committed before the read.

A recovered or restored group has a different nonce, so its messages never get here (admission.pyx). A new or replaced member
has committed nothing. The checks run only with `found_by_all`, which hosts always set; etcd/raft has no equivalent.
"""

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport ERR_LEADER_LACKS, Message


cdef bint conflicts_with_committed(const Raft* r, uint64_t index, uint64_t term, uint64_t leader_commit) noexcept nogil:
    """Whether the leader's entry at `index`, of `term`, differs from one that is committed here."""
    if index == 0 or index > r.log.committed:
        return False
    # A snapshot's file can become durable before the term in which its entries were committed. After a crash in between,
    # a deposed leader may legitimately disagree with the snapshot. So up to the snapshot's index, only the leader's
    # committed entries are compared.
    if index <= r.log.latest_snapshot.index and index > leader_commit:
        return False
    if index < r.log.offset:
        return term > r.log.offset_term     # the entry is compacted, but terms never decrease within a log
    return not log_matches(&r.log, index, term)


cdef bint leader_check_entries(Raft* r, const Message* m) noexcept nogil:
    """Check an append or a snapshot from the current leader against the committed entries."""
    cdef bint lacks
    cdef size_t i = 0
    if not r.config.found_by_all:
        return True
    if m.snapshot != NULL:
        lacks = conflicts_with_committed(r, m.snapshot.index, m.snapshot.term, m.snapshot.index)
    else:
        lacks = conflicts_with_committed(r, m.index, m.log_term, m.commit)
    while not lacks and i < m.entries.size and m.entries.data[i].index <= r.log.committed:
        lacks = conflicts_with_committed(r, m.entries.data[i].index, m.entries.data[i].term, m.commit)
        i += 1
    if lacks:
        fail_member(r, ERR_LEADER_LACKS)
    return not lacks


cdef bint leader_check_read(Raft* r, uint64_t committed, uint64_t read_index) noexcept nogil:
    # Only a newer leader can lack the entry: the leader of the entry's own term wrote it.
    if read_index >= committed or not r.config.found_by_all or log_matches(&r.log, committed, r.term):
        return True
    fail_member(r, ERR_LEADER_LACKS)
    return False
