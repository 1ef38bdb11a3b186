"""The mark: a separate file that records how far the log was synced.

Each batch proves that the batches before it were synced, but nothing in the log proves that for the last ones. Without the
mark, damage to them would look like a torn write after a power cut. The mark is written after the log is synced and before
the write is acknowledged, so

    mark <= the last synced batch        always: a torn write is never taken for damage
    mark >= the last acknowledged batch  unless the machine lost power before the mark's own, rarer sync

Earlier releases ignore the file, and may truncate or replace the log without updating it. But they clear IDENTITY_HAS_MARK at
every start, and the mark is valid only with that flag. Logs written by tools also lack the flag.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memcpy, memset

from tenure._storage.format cimport MARK_VERSION, MarkFile, file_header_checksum


cdef void mark_path(const Directory* directory, char* into) noexcept nogil:
    path_join(into, directory.path, b"reached")


cdef void mark_encode(MarkFile* file, const Directory* directory, uint64_t number) noexcept nogil:
    memset(file, 0, sizeof(MarkFile))
    memcpy(file.magic, b"tenureRE", sizeof(file.magic))
    file.version = MARK_VERSION
    memcpy(file.cluster_id, directory.cluster_id, 16)
    file.host_id = directory.host_id
    file.number = number
    file.checksum = file_header_checksum(file, sizeof(MarkFile))


cdef int write_mark_file(int fd, const Directory* directory, uint64_t number) noexcept nogil:
    cdef MarkFile file
    mark_encode(&file, directory, number)
    return file_write(fd, &file, sizeof(file), 0)


cdef inline int ignore_disk_full(int result) noexcept nogil:
    return 0 if storage_code_from_errno(result) == STORAGE_FULL else result


cdef uint64_t mark_read(const Directory* directory) noexcept nogil:
    """Return the batch number, or 0 if the file is missing, unreadable, damaged, foreign, or stale after a downgrade."""
    cdef char path[PATH_BYTES]
    cdef MarkFile found, expected
    cdef size_t got = 0
    cdef int fd = -1, result
    mark_path(directory, path)
    if not directory.has_mark or file_open(path, OPEN_READ_ONLY, &fd) != 0:
        return 0
    result = file_read(fd, &found, sizeof(found), 0, &got)
    file_close(fd)
    if result != 0 or got != sizeof(found):
        return 0
    mark_encode(&expected, directory, found.number)
    return found.number if memcmp(&found, &expected, sizeof(found)) == 0 else 0


cdef int create_mark_file(const Directory* directory, const char* path, int* fd) noexcept nogil:
    """Create an empty file. An existing file is truncated if possible, so that syncing the file erases the old number."""
    cdef int result = file_open(path, OPEN_CREATE, fd)
    if result == 0:
        return 0
    result = file_unlink(path)
    if result == 0:
        result = directory_sync(directory.path)
    return file_open(path, OPEN_CREATE, fd) if result == 0 else result


cdef int mark_open(Mark* mark, Directory* directory, uint64_t number) noexcept nogil:
    """Open or create the mark, and durably overwrite it with `number`."""
    cdef char path[PATH_BYTES]
    cdef int result = 0
    cdef bint is_new
    mark_path(directory, path)
    is_new = mark_read(directory) == 0 or file_open(path, OPEN_EXISTING, &mark.fd) != 0
    if is_new:
        result = create_mark_file(directory, path, &mark.fd)
    if result == 0:
        mark.is_open = mark.is_synced = True
        result = write_mark_file(mark.fd, directory, number)
    if result == 0:
        result = file_sync(mark.fd)
    if result == 0 and is_new:
        result = directory_sync(directory.path) if directory.has_mark else directory_set_has_mark(directory)
    if result != 0:
        mark_close(mark)
    return ignore_disk_full(result)


cdef int mark_write(Mark* mark, const Directory* directory, uint64_t number) noexcept nogil:
    """Record `number` without syncing. That batch must already be durable."""
    if not mark.is_open:
        return 0
    mark.is_synced = False
    return ignore_disk_full(write_mark_file(mark.fd, directory, number))


cdef int mark_sync(Mark* mark) noexcept nogil:
    if not mark.is_open or mark.is_synced:
        return 0
    mark.is_synced = True
    return ignore_disk_full(file_sync(mark.fd))


cdef void mark_close(Mark* mark) noexcept nogil:
    """Close the file without syncing it."""
    if mark.is_open:
        file_close(mark.fd)
    mark.is_open = False


cdef void mark_remove(const Directory* directory) noexcept nogil:
    cdef char path[PATH_BYTES]
    mark_path(directory, path)
    file_unlink(path)   # a failure is harmless: a directory that is not synced has no IDENTITY_HAS_MARK
