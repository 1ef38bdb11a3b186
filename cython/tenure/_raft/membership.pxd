"""Changes of membership: proposing them, applying them to the configuration, and leaving joint configurations."""

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport ConfChange, Entry

# `propose_change` and `apply_change` implement `raft_propose_conf_change` and `raft_apply_conf_change`; raft.pxd has
# their contracts. The caller has already set `r.now_ns` and, for a proposal, checked that this member leads.
cdef int propose_change(Raft* r, const ConfChange* change, uint64_t* index, int32_t* refused) noexcept nogil
cdef int apply_change(Raft* r, const Entry* entry) noexcept nogil
# Gives a blank member (one with no vote and no entry stored) a new id. The member forgets its configuration and waits for
# the log. Returns ERR_BAD_TARGET, and keeps the id, if the member is not blank.
cdef int raft_rename(Raft* r, uint64_t id, int64_t now_ns) noexcept nogil
cdef void membership_on_start(Raft* r) noexcept nogil
cdef void membership_on_reply(Raft* r) noexcept nogil
cdef void membership_on_applied(Raft* r) noexcept nogil
