# Every file operation of the storage package. Each answers 0 or an errno; any thread.
#
# In production these are the system calls with their loops around interruptions and short counts, and one check of a null
# pointer. Tests put faults behind that pointer: see `file_seam.pyx`.

from libc.stdint cimport uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec

cdef enum:
    PATH_BYTES = 512

cdef enum OpenHow:
    OPEN_EXISTING = 0           # for reading and writing, like the next
    OPEN_CREATE = 1             # makes the file where it is missing, and empties it where it is not
    OPEN_READ_ONLY = 2

cdef struct FileName:
    char text[256]


# From now on, the calling thread waits while the process has no free descriptor, until `stop` is set. Others get the errno.
cdef void file_await_descriptors(atomic[uint32_t]* stop) noexcept nogil
cdef int directory_list(const char* path, Vec[FileName]* names) noexcept nogil


# The hooks with which tests replace the system calls. Only `file_faults.pyx` installs any.
cdef struct FileHooks:
    int (*open)(const char* path, OpenHow how, int* fd) noexcept nogil
    void (*close)(int fd) noexcept nogil
    int (*size)(int fd, uint64_t* size) noexcept nogil
    ssize_t (*read)(int fd, void* into, size_t size, uint64_t offset) noexcept nogil            # or -errno
    ssize_t (*write)(int fd, const void* data, size_t size, uint64_t offset) noexcept nogil     # or -errno
    int (*preallocate)(int fd, uint64_t size) noexcept nogil
    int (*truncate)(int fd, uint64_t size) noexcept nogil
    int (*sync)(int fd) noexcept nogil
    int (*rename)(const char* old, const char* new) noexcept nogil
    int (*unlink)(const char* path) noexcept nogil
    int (*exists)(const char* path, bint* exists) noexcept nogil
    bint (*has_lost_name)(int fd, const char* path, uint64_t* inode) noexcept nogil             # null: never
    int (*directory_sync)(const char* path) noexcept nogil
    int (*directory_list)(const char* path, Vec[FileName]* names) noexcept nogil

cdef void file_hooks_install(const FileHooks* hooks) noexcept nogil     # null: none
cdef const FileHooks* file_hooks_production() noexcept nogil            # the system calls themselves
