# An in-memory folder for `_storage`, which fuzz targets fill, corrupt and inspect.
#
# Between `memory_mount` and `memory_unmount` it receives all of the process's storage I/O, so use it from one thread while no
# host is open. A file's index in `files` never changes; deletion only clears its name. No data is lost and no faults are
# injected, but growing a file beyond FILE_LIMIT_BYTES fails with ENOSPC.

from libc.stdint cimport int32_t, uint64_t

from tenure._core.vec cimport Vec

cdef enum:
    FILE_NAME_BYTES = 64
    FILE_LIMIT_BYTES = 1 << 20

cdef struct MemoryFile:
    char name[FILE_NAME_BYTES]      # empty once it was deleted
    Vec[char] bytes

cdef struct MemoryWrite:
    int32_t file                    # -1: none yet
    uint64_t offset
    uint64_t size
    uint64_t change                 # the folder's `changes` at this write
    Vec[char] old_bytes             # the previous contents, up to the end of the file

cdef struct MemoryFolder:
    # Initialize with `memory_begin`.
    Vec[MemoryFile] files
    Vec[int32_t] handles            # the file of each descriptor, -1 once closed
    uint64_t open_handles
    uint64_t changes                # creations, writes, truncations, preallocations, renames, deletions
    MemoryWrite last_write
    bint out_of_memory              # memory ran out
