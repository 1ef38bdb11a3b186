# Checks that a member's state equals the leader's, by comparing hashes. Loop thread only.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._host.state.compiled cimport Member

cdef enum:
    DATA_HASHES = 18            # the kind of data frame that carries the leader's recent hashes

# Call after applying entries. Records the hash of the state at the applied index.
cdef void divergence_record(Member* m) noexcept nogil
cdef void divergence_add_hash(Member* m, uint64_t index, uint64_t hash) noexcept nogil
# As leader, about once a second: send the latest hashes to all members.
cdef void divergence_tick(Member* m, int64_t monotonic_ns) noexcept nogil
# Returns the Raft group that a DATA_HASHES frame is for, or 0xFFFFFFFF if the frame is too short for its header.
cdef uint32_t divergence_group(const char* bytes, uint32_t size) noexcept nogil
# Compares a peer's hashes with this member's. Returns False if the states differ and the peer is the leader.
# This member must then fail.
cdef bint divergence_hashes_match(Member* m, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
