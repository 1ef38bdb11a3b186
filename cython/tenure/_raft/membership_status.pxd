# A member's membership status: whether it is founding, is blank, or has lost acknowledged entries.

from libc.stdint cimport int32_t, uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Configuration, Entry, Refusal

# ---- queries about the status, which the host may call at any time

# Whether this member is listed as a founder and, as far as it knows, the group is not founded yet.
cdef bint raft_is_founding(const Raft* r) noexcept nogil
# Fills `ids` (capacity MAX_MEMBERS) with the founders (initial voters) that this member waits for in the group's first
# election, and returns their count. The founder with the lowest id waits for those that have not recently granted it a
# vote or pre-vote. The others wait for that founder.
cdef int32_t raft_missing_founders(const Raft* r, uint64_t* ids) noexcept nogil
# Whether this member is blank: it has stored neither an entry nor a vote in the group's first election. A blank voter
# in a group with entries has lost its disk. Once such a voter learns that its group has entries, the voter never takes
# part under this id again.
cdef bint raft_is_blank(const Raft* r) noexcept nogil
# Whether the log ends before an entry that this member once acknowledged.
cdef bint raft_has_lost_entries(const Raft* r) noexcept nogil
# Why peer `id` rejected this member's request in its last reply (`Refusal` in types.pxd); REFUSED_NONE if the peer gave no
# such reason.
cdef Refusal raft_refusal(const Raft* r, uint64_t id) noexcept nogil
# Sets `term` and `index` to the last entry that peer `id` acknowledged to this process. Returns False if none is known.
cdef bint raft_acknowledged_by(const Raft* r, uint64_t id, uint64_t* term, uint64_t* index) noexcept nogil

# ---- the founding entry

# Sorts the Python collection `ids` into one of a `Configuration`'s arrays, and sets `count`. Needs the GIL.
cdef int fill_ids(uint64_t* into, int32_t* count, object ids) except -1
# A hash of the voters and learners of `c`. It is never 0 or FOUNDERS_LOST_DISK, which have special meanings in
# `HardState.founders`.
cdef uint64_t founders_digest(const Configuration* c) noexcept nogil
# Returns ERR_BAD_CHANGE unless `entry` is a valid founding entry. `nonce` may be null.
cdef int founding_decode(const Entry* entry, uint64_t* nonce, Configuration* founders) noexcept nogil
