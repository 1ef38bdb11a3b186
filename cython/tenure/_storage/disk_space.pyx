"""Measures the free space of a data directory's disk, and how much the snapshots take. Thread-safe."""

from libc.stdint cimport uint64_t
from libc.string cimport memset

from tenure._core.literals cimport c_string_starts_with
from tenure._core.vec cimport Vec


cdef uint64_t size_or_zero(const Directory* directory, const char* name) noexcept nogil:
    cdef char path[PATH_BYTES]
    cdef uint64_t size = 0
    cdef int fd = -1, result
    path_join(path, directory.path, name)
    if file_open(path, OPEN_READ_ONLY, &fd) != 0:
        return 0
    result = file_size(fd, &size)
    file_close(fd)
    return size if result == 0 else 0


cdef DiskSpace disk_space_measure(const Directory* directory) noexcept nogil:
    cdef DiskSpace space = DiskSpace(0, 0)
    cdef Vec[FileName] names
    cdef size_t i
    memset(&names, 0, sizeof(names))
    if directory_list(directory.path, &names) == 0 and directory_free_bytes(directory.path, &space.free_bytes) == 0:
        for i in range(names.size):
            if c_string_starts_with(names.data[i].text, b"snap-"):
                space.snapshot_bytes += size_or_zero(directory, names.data[i].text)
    names.release()
    return space
