"""Names log segments, appends batches to them, and closes them.

A batch is sealed (its header and checksums are filled in) and written with one pwrite and one fdatasync. Each batch includes
the previous batch's checksum, to detect missing batches. It also includes its own offset and the segment's salt, to detect
stale data from an earlier use of the file.

The first write to a preallocated block makes the next sync update the file's metadata as well. So when a small batch reaches
a new block, the following blocks are zero-filled in the same sync, and most later syncs avoid that cost
(`benchmarks/segments.py`). The bytes after the tail remain zero. Used only by the log thread.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset, strlen

from tenure._core.crc32c cimport crc32c
from tenure._core.literals cimport c_string_starts_with
from tenure._storage.format cimport BATCH_CLOSES, BATCH_MAGIC, BatchHeader, batch_header_checksum

cdef enum:
    ZERO_AHEAD_BYTES = 256 << 10
    SMALL_BATCH_BYTES = 64 << 10    # for larger batches, zero-filling would double the I/O for little gain

cdef char zeros[ZERO_AHEAD_BYTES]   # never written


cdef uint64_t segment_reserve_bytes(uint64_t capacity) noexcept nogil:
    return min(<uint64_t> RESERVE_BYTES, capacity // 8)


cdef void segment_path(const Wal* wal, uint64_t sequence, char* into) noexcept nogil:
    cdef char name[32]
    snprintf(name, sizeof(name), b"wal-%016llx.log", <unsigned long long> sequence)
    path_join(into, wal.directory.path, name)


cdef bint parse_segment_name(const char* name, uint64_t* sequence) noexcept nogil:
    """Parse the sequence number from a file name. Returns False if the file is not a segment."""
    cdef size_t i
    cdef uint64_t value = 0
    if strlen(name) != 24 or not c_string_starts_with(name, b"wal-") or not c_string_starts_with(name + 20, b".log"):
        return False
    for i in range(4, 20):
        if c"0" <= name[i] <= c"9":
            value = value * 16 + <uint64_t> (name[i] - c"0")
        elif c"a" <= name[i] <= c"f":
            value = value * 16 + <uint64_t> (name[i] - c"a" + 10)
        else:
            return False
    sequence[0] = value
    return True


cdef int wal_fail(Wal* wal, int code, int errno_value, uint64_t offset, const char* path) noexcept nogil:
    """Mark the log as failed. Only the first error is kept, and its code is returned."""
    if wal.error.code == 0:
        storage_error_set(&wal.error, code, errno_value, offset, path)
    return wal.error.code


cdef int wal_fail_errno(Wal* wal, int errno_value, uint64_t offset, const char* path) noexcept nogil:
    return wal_fail(wal, storage_code_from_errno(errno_value), errno_value, offset, path)


cdef void batch_seal(
        const Wal* wal, BatchHeader* batch, uint64_t body_bytes, uint32_t record_count, uint32_t flags) noexcept nogil:
    """Fill in the header of the next batch. The body, of `body_bytes`, follows the header in memory."""
    memset(batch, 0, sizeof(BatchHeader))
    batch.magic = BATCH_MAGIC
    batch.salt = wal.salt
    batch.offset = wal.tail
    batch.synced = wal.synced_offset
    batch.body_bytes = body_bytes
    batch.number = wal.next_batch_number
    batch.previous = wal.previous_checksum
    batch.body_checksum = crc32c(wal.previous_checksum, batch + 1, body_bytes)
    batch.record_count = record_count
    batch.flags = flags
    batch.checksum = batch_header_checksum(batch)


cdef int zero_ahead(Wal* wal, uint64_t size, uint64_t end) noexcept nogil:
    """Zero-fill the blocks after a small batch that ends at `end`. Returns 0 or an errno."""
    cdef int result = 0
    cdef uint64_t until
    if end <= wal.zeroed_offset:
        return 0
    wal.zeroed_offset = end
    if wal.sync and size <= SMALL_BATCH_BYTES and end < wal.capacity:
        until = min((end + ZERO_AHEAD_BYTES) & ~<uint64_t> 4095, wal.capacity)
        result = file_write(wal.fd, zeros, until - end, end)
        wal.zeroed_offset = until
    # the zeros are optional, so lacking space for them (on a copy-on-write file system) is not a failure
    return 0 if storage_code_from_errno(result) == STORAGE_FULL else result


cdef int batch_write(Wal* wal, BatchHeader* batch) noexcept nogil:
    """Write the sealed batch at the tail and sync. Returns 0 or an errno. The tail advances only on success."""
    cdef uint64_t size = sizeof(BatchHeader) + batch.body_bytes
    cdef int result = file_write(wal.fd, batch, size, wal.tail)
    if result == 0 and not batch.flags & BATCH_CLOSES:
        result = zero_ahead(wal, size, wal.tail + size)
    if result == 0 and wal.sync:
        result = file_sync(wal.fd)
        wal.sync_count += 1
    if result != 0:
        return result
    wal.tail += size
    wal.bytes += size
    if wal.sync:
        wal.synced_offset = wal.tail
    wal.next_batch_number += 1
    wal.previous_checksum = batch.checksum
    return 0


cdef int segment_close(Wal* wal) noexcept nogil:
    """Write the closing batch, which records that another segment follows."""
    cdef BatchHeader closing
    batch_seal(wal, &closing, 0, 0, BATCH_CLOSES)
    return batch_write(wal, &closing)
