# Tells the other members which keys were read here, so that a leader does not evict what only its followers read.
#
#     frame      the group u32, then up to MAX_SHARED_READS records u64 (`_store/state/read_log.pxd`)
#
# A lost frame is not sent again, and builds that do not know DATA_READS ignore the frame. Loop thread only.

from libc.stdint cimport int64_t, uint32_t

from tenure._host.state.compiled cimport Member

cdef enum:
    DATA_READS = 20             # the kind of data frame that tells a peer which keys were read
    MAX_SHARED_READS = 512

cdef void share_reads(Member* m) noexcept nogil
# Returns when `share_reads` should be called next, on the monotonic clock; INT64_MAX if no reads are being recorded.
cdef int64_t shared_reads_due_ns(const Member* m) noexcept nogil
# The group that a frame is for, or 0xFFFFFFFF if the frame is malformed.
cdef uint32_t shared_reads_group(const char* bytes, uint32_t size) noexcept nogil
cdef void shared_reads_on_data(Member* m, const char* bytes, uint32_t size) noexcept nogil
