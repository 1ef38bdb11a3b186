# All file operations of the storage package. They are thread-safe, and return 0 or an errno.
#
# In production these are system calls, at the extra cost of one null check. Reads and writes continue after EINTR and
# short counts, but a sync is never retried. Tests install hooks to inject faults; see `file_seam.pyx`.

from libc.stdint cimport uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec

cdef enum:
    PATH_BYTES = 512

cdef enum OpenMode:
    OPEN_EXISTING = 0           # read-write
    OPEN_CREATE = 1             # read-write; creates or truncates the file
    OPEN_READ_ONLY = 2

cdef struct FileName:
    char text[256]


# Makes this thread's later file operations wait for a free descriptor, until `stop` is set, instead of failing with
# EMFILE or ENFILE. Other threads still get the errno. `waiting` is 1 during such a wait.
cdef void file_enable_descriptor_wait(atomic[uint32_t]* stop, atomic[uint32_t]* waiting) noexcept nogil
cdef int directory_list(const char* path, Vec[FileName]* names) noexcept nogil


# The hooks with which tests replace the system calls. Only `file_faults.pyx` installs any.
cdef struct FileHooks:
    int (*open)(const char* path, OpenMode how, int* fd) noexcept nogil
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
    bint (*was_removed)(int fd, const char* path, uint64_t* inode) noexcept nogil               # optional
    int (*directory_sync)(const char* path) noexcept nogil
    int (*directory_list)(const char* path, Vec[FileName]* names) noexcept nogil

cdef void file_hooks_install(const FileHooks* hooks) noexcept nogil     # null uninstalls them
cdef const FileHooks* file_hooks_production() noexcept nogil            # the system calls themselves
