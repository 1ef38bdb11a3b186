# The replicated log of one member, in memory from its snapshot on.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport RaftLog

cdef inline uint64_t log_last_index(const RaftLog* log) noexcept nogil:
    return log.offset + log.entries.size

cdef inline uint64_t log_last_term(const RaftLog* log) noexcept nogil:
    return log.entries.data[log.entries.size - 1].term if log.entries.size else log.offset_term

# Sets `term` to the term of the entry at `index`. Returns False if that entry is compacted, or not in the log yet.
cdef bint log_term(const RaftLog* log, uint64_t index, uint64_t* term) noexcept nogil
cdef bint log_matches(const RaftLog* log, uint64_t index, uint64_t term) noexcept nogil
