# Measures the disk space of a data directory.

from libc.stdint cimport uint64_t

cdef struct DiskSpace:
    uint64_t free_bytes
    uint64_t snapshot_bytes     # the total size of all groups' complete snapshot files

# Returns zeros if the space cannot be measured. May wait for the disk.
cdef DiskSpace disk_space_measure(const Directory* directory) noexcept nogil
