"""A member's membership status: whether it is founding, is blank, or has lost acknowledged entries."""

from libc.stdint cimport int32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport Configuration, Entry, Refusal

# ---- what a host may ask, at any time

# This member is listed as a founder, and nothing is founded yet as far as it knows.
cdef bint raft_is_founding(const Raft* r) noexcept nogil
# The founders that this member waits for. For the lowest founder, those that have not agreed recently; for the others,
# the lowest. `ids` has room for MAX_MEMBERS. Returns the count.
cdef int32_t raft_missing_founders(const Raft* r, uint64_t* ids) noexcept nogil
# Whether no vote and no entry was ever stored here. A blank voter in a group with entries has lost its disk. Once it
# learns of such a group, it never takes part under this id again.
cdef bint raft_is_blank(const Raft* r) noexcept nogil
# The log ends before what this member once acknowledged.
cdef bint raft_is_behind(const Raft* r) noexcept nogil
# Why this peer refused when it answered last.
cdef Refusal raft_refusal(const Raft* r, uint64_t id) noexcept nogil
# The last entry that a peer acknowledged to this process, as far as it remembers. False: nothing.
cdef bint raft_acknowledged_by(const Raft* r, uint64_t id, uint64_t* term, uint64_t* index) noexcept nogil

# ---- the founding entry

# Copies ids from Python into a list of a configuration, sorted. Needs the GIL.
cdef int fill_ids(uint64_t* into, int32_t* count, object ids) except -1
cdef uint64_t founders_digest(const Configuration* c) noexcept nogil       # never 0 or FOUNDERS_LOST_DISK
cdef Blob* founding_encode(uint64_t nonce, const Configuration* founders) noexcept nogil   # null without memory
# ERR_BAD_CHANGE if it is not a founding entry. `nonce` may be null.
cdef int founding_decode(const Entry* entry, uint64_t* nonce, Configuration* founders) noexcept nogil

# The founding entry is in the log, and no later entry has changed the membership.
cdef bint founding_is_unapplied(const Raft* r) noexcept nogil

# ---- for the core

cdef bint is_founding(const Raft* r) noexcept nogil            # raft_is_founding, unless the guard of it is off
cdef bint is_first_founder(const Raft* r) noexcept nogil
cdef bint ends_before(const Raft* r, uint64_t term, uint64_t index) noexcept nogil         # this log, compared like votes
# Records that this log ends before the acknowledged entry (term, index), and assumes a lost vote and promise.
cdef void lost_ack_note(Raft* r, uint64_t term, uint64_t index) noexcept nogil
cdef void ack_remember(Raft* r, Progress* p) noexcept nogil   # call when `match` has grown
cdef void lost_ack_clear(Raft* r) noexcept nogil               # call when the log has grown
