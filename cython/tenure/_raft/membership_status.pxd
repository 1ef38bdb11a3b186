"""How a member stands to its group: founder, blank, or behind its own word. What a host may ask of it."""

from libc.stdint cimport int32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport Configuration, Entry, Refusal

# ---- what a host may ask, at any time

# This member is listed as a founder, and nothing is founded yet as far as it knows.
cdef bint raft_is_founding(const Raft* r) noexcept nogil
# While it is: whom it waits for. On the lowest founder, who alone asks, those who have not agreed lately; elsewhere the lowest.
# `ids` has room for MAX_MEMBERS; returns how many.
cdef int32_t raft_missing_founders(const Raft* r, uint64_t* ids) noexcept nogil
# Neither a vote nor an entry was ever stored here. A voter of whom that is true, in a group that has an entry, lost its disk.
# Once it has learned that there is such a group, it takes no part under this id any more, whatever becomes of the others.
cdef bint raft_is_blank(const Raft* r) noexcept nogil
# The log ends before what this member once acknowledged.
cdef bint raft_is_behind(const Raft* r) noexcept nogil
# Why this peer refused when it answered last.
cdef Refusal raft_refusal(const Raft* r, uint64_t id) noexcept nogil
# The last entry that a peer acknowledged to this process, as far as it remembers. False: nothing.
cdef bint raft_word_of(const Raft* r, uint64_t id, uint64_t* term, uint64_t* index) noexcept nogil

# ---- the founding entry

# Copies ids from Python into a list of a configuration, sorted. Needs the GIL.
cdef int fill_ids(uint64_t* into, int32_t* count, object ids) except -1
cdef uint64_t founders_digest(const Configuration* c) noexcept nogil       # never 0 or FOUNDERS_LOST_DISK
cdef Blob* founding_encode(uint64_t nonce, const Configuration* founders) noexcept nogil   # null without memory
# ERR_BAD_CHANGE: it is none. `nonce` may be null.
cdef int founding_decode(const Entry* entry, uint64_t* nonce, Configuration* founders) noexcept nogil

# The founding entry is here, and nothing that came after it decides who the members are.
cdef bint founding_is_unapplied(const Raft* r) noexcept nogil

# ---- for the core

cdef bint is_founding(const Raft* r) noexcept nogil            # raft_is_founding, unless the guard of it is off
cdef bint is_first_founder(const Raft* r) noexcept nogil
cdef bint ends_before(const Raft* r, uint64_t term, uint64_t index) noexcept nogil         # this log, compared like votes
# This log ends before (term, index), which was acknowledged: note it, with what else was forgotten.
cdef void word_note(Raft* r, uint64_t term, uint64_t index) noexcept nogil
cdef void word_remember(Raft* r, Progress* p) noexcept nogil   # `match` has grown
cdef void word_fulfilled(Raft* r) noexcept nogil               # the log has grown
