"""Every file operation of the storage package goes through here, and only here.

There are two layers: retry loops that transfer all bytes or return an errno, and below them a table of primitive operations.
In production the table holds the system calls. Tests replace it before opening anything (`file_faults.pyx`) to drop unsynced
data, stall, fail or write short, which also exercises the retry loops.

Thread-safe. A failed sync is never retried.
"""

from libc.errno cimport EACCES, EAGAIN, EEXIST, EINTR, EINVAL, EIO, EMFILE, ENFILE, ENOENT, ENOMEM, EOPNOTSUPP, errno
from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset, strlen
from libcpp.atomic cimport atomic, memory_order_acquire, memory_order_relaxed, memory_order_release
from posix.unistd cimport usleep

from tenure._core.posix cimport forget_errno
from tenure._core.vec cimport Vec


cdef extern from *:
    """
    #include <dirent.h>
    #include <errno.h>
    #include <fcntl.h>
    #include <stdint.h>
    #include <string.h>
    #include <sys/stat.h>
    #include <sys/statvfs.h>
    #include <sys/syscall.h>
    #include <unistd.h>

    // An open-file-description lock: it belongs to this descriptor, so a second one in this process meets it as well.
    static inline int lock_whole_file(int fd, short how) noexcept {
        struct flock lock;
        memset(&lock, 0, sizeof(lock));
        lock.l_type = how;
        lock.l_whence = SEEK_SET;
        return fcntl(fd, F_OFD_SETLK, &lock);
    }
    static inline int holds_lock(int fd, int* locked) noexcept {
        struct flock lock;
        memset(&lock, 0, sizeof(lock));
        lock.l_type = F_WRLCK;
        lock.l_whence = SEEK_SET;
        if (fcntl(fd, F_OFD_GETLK, &lock) != 0) return -1;
        *locked = lock.l_type != F_UNLCK;
        return 0;
    }
    static thread_local void *stop_of_thread, *waiting_of_thread;
    static inline int size_of_file(int fd, unsigned long long* size) noexcept {
        struct stat found;
        if (fstat(fd, &found) != 0) return -1;
        *size = static_cast<unsigned long long>(found.st_size);
        return 0;
    }
    static inline int free_bytes_at(const char* path, uint64_t* bytes) noexcept {
        struct statvfs found;
        if (statvfs(path, &found) != 0) return -1;
        *bytes = static_cast<uint64_t>(found.f_bavail) * found.f_frsize;
        return 0;
    }
    // Asks for no times. Since Linux 6.13, reading them makes the next write change the inode, which slows its sync.
    static int inode_at(const char* path, uint64_t* inode) noexcept {
        uint64_t extended[32];      // `struct statx`, which not every C library declares
        struct stat found;
        if (syscall(SYS_statx, AT_FDCWD, path, 0, 0x100 /* STATX_INO */, extended) == 0) {
            *inode = extended[4];
            return 0;
        }
        if (stat(path, &found) != 0) return errno;      // also where the kernel or a sandbox refuses `statx`
        *inode = found.st_ino;
        return 0;
    }
    // Other errors say nothing about the name: a process that has dropped its privileges may be unable to look it up.
    static int was_removed(int fd, const char* path, uint64_t* inode) noexcept {
        struct stat found;
        if (*inode == 0 && fstat(fd, &found) == 0) *inode = found.st_ino;
        uint64_t named = 0;
        const int error = inode_at(path, &named);
        return error != 0 ? error == ENOENT || error == ENOTDIR : *inode != 0 && named != *inode;
    }
    """
    const int O_RDWR
    const int O_RDONLY
    const int O_CREAT
    const int O_TRUNC
    const int O_CLOEXEC
    const int O_DIRECTORY
    const int F_OK
    ctypedef struct DIR:
        pass
    cdef struct dirent:
        char d_name[256]
    int posix_open "open"(const char* path, int flags, int mode) noexcept nogil
    int posix_close "close"(int fd) noexcept nogil
    ssize_t pread(int fd, void* into, size_t size, long offset) noexcept nogil
    ssize_t pwrite(int fd, const void* data, size_t size, long offset) noexcept nogil
    int fallocate(int fd, int mode, long offset, long size) noexcept nogil
    int ftruncate(int fd, long size) noexcept nogil
    int fdatasync(int fd) noexcept nogil
    int fsync(int fd) noexcept nogil
    int posix_rename "rename"(const char* old, const char* new) noexcept nogil
    int posix_unlink "unlink"(const char* path) noexcept nogil
    int posix_mkdir "mkdir"(const char* path, int mode) noexcept nogil
    int getpid() noexcept nogil
    int access(const char* path, int mode) noexcept nogil
    DIR* opendir(const char* path) noexcept nogil
    dirent* readdir(DIR* stream) noexcept nogil
    int closedir(DIR* stream) noexcept nogil
    const short F_WRLCK
    const short F_UNLCK
    int lock_whole_file(int fd, short how) noexcept nogil
    int holds_lock(int fd, bint* locked) noexcept nogil
    void* stop_of_thread        # see file_enable_descriptor_wait
    void* waiting_of_thread
    int free_bytes_at(const char* path, uint64_t* bytes) noexcept nogil
    int size_of_file(int fd, unsigned long long* size) noexcept nogil
    bint was_removed(int fd, const char* path, uint64_t* inode) noexcept nogil


# ---- the system calls ----

cdef int system_open(const char* path, OpenMode how, int* fd) noexcept nogil:
    cdef int flags = O_CLOEXEC | (O_RDONLY if how == OPEN_READ_ONLY else O_RDWR)
    while True:
        fd[0] = posix_open(path, flags | (O_CREAT | O_TRUNC if how == OPEN_CREATE else 0), 0o600)
        if fd[0] >= 0:
            if how == OPEN_CREATE:
                chown_to_owner(path)
            return 0
        if errno != EINTR:
            return errno


cdef void system_close(int fd) noexcept nogil:
    posix_close(fd)


cdef int system_size(int fd, uint64_t* size) noexcept nogil:
    cdef unsigned long long found = 0
    if size_of_file(fd, &found) != 0:
        return errno
    size[0] = found
    return 0


cdef ssize_t system_read(int fd, void* into, size_t size, uint64_t offset) noexcept nogil:
    cdef ssize_t count = pread(fd, into, size, <long> offset)
    return count if count >= 0 else -errno


cdef ssize_t system_write(int fd, const void* data, size_t size, uint64_t offset) noexcept nogil:
    cdef ssize_t count = pwrite(fd, data, size, <long> offset)
    return count if count >= 0 else -errno


cdef int system_preallocate(int fd, uint64_t size) noexcept nogil:
    while fallocate(fd, 0, 0, <long> size) != 0:
        if errno != EINTR:
            return errno
    return 0


cdef int system_truncate(int fd, uint64_t size) noexcept nogil:
    while ftruncate(fd, <long> size) != 0:
        if errno != EINTR:
            return errno
    return 0


cdef int system_sync(int fd) noexcept nogil:
    return 0 if fdatasync(fd) == 0 else errno


cdef int system_rename(const char* old, const char* new) noexcept nogil:
    return 0 if posix_rename(old, new) == 0 else errno


cdef int system_unlink(const char* path) noexcept nogil:
    return 0 if posix_unlink(path) == 0 or errno == ENOENT else errno


cdef int system_exists(const char* path, bint* exists) noexcept nogil:
    exists[0] = access(path, F_OK) == 0
    return 0 if exists[0] or errno == ENOENT else errno


cdef int system_directory_sync(const char* path) noexcept nogil:
    cdef int result = 0
    cdef int fd = posix_open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC, 0)
    if fd < 0:
        return errno
    if fsync(fd) != 0:
        result = errno
    posix_close(fd)
    return result


cdef int system_directory_list(const char* path, Vec[FileName]* names) noexcept nogil:
    cdef int result = 0
    cdef FileName name
    cdef dirent* found
    cdef size_t length, i
    cdef DIR* stream = opendir(path)
    if stream == NULL:
        return errno
    while True:
        forget_errno()
        found = readdir(stream)
        if found == NULL:
            result = errno
            break
        length = strlen(found.d_name)
        if found.d_name[0] == c"." and (length == 1 or (length == 2 and found.d_name[1] == c".")):
            continue
        memset(&name, 0, sizeof(name))
        for i in range(min(length, sizeof(name.text) - 1)):
            name.text[i] = found.d_name[i]
        if not names.push(name):
            result = ENOMEM
            break
    closedir(stream)
    return result


cdef FileHooks production
production.open = system_open
production.close = system_close
production.size = system_size
production.read = system_read
production.write = system_write
production.preallocate = system_preallocate
production.truncate = system_truncate
production.sync = system_sync
production.rename = system_rename
production.unlink = system_unlink
production.exists = system_exists
production.was_removed = was_removed
production.directory_sync = system_directory_sync
production.directory_list = system_directory_list

cdef atomic[const FileHooks*] installed


cdef void file_hooks_install(const FileHooks* hooks) noexcept nogil:
    # release: the table is filled in before it is seen
    installed.store(hooks, memory_order_release)


cdef const FileHooks* file_hooks_production() noexcept nogil:
    return &production


cdef inline const FileHooks* active_hooks() noexcept nogil:
    # acquire: pairs with the release above
    cdef const FileHooks* hooks = installed.load(memory_order_acquire)
    return hooks if hooks != NULL else &production


# ---- what callers use ----

cdef void path_join(char* into, const char* folder, const char* name) noexcept nogil:
    """Write `folder/name`, truncated to PATH_BYTES. `directory_open` ensures that all of tenure's file names fit."""
    cdef size_t at = 0
    while folder[0] != 0 and at < PATH_BYTES - 2:
        into[at] = folder[0]
        folder += 1
        at += 1
    into[at] = c"/"
    at += 1
    while name[0] != 0 and at < PATH_BYTES - 1:
        into[at] = name[0]
        name += 1
        at += 1
    into[at] = 0


cdef void file_enable_descriptor_wait(atomic[uint32_t]* stop, atomic[uint32_t]* waiting) noexcept nogil:
    global stop_of_thread, waiting_of_thread
    stop_of_thread, waiting_of_thread = stop, waiting


cdef bint wait_if_out_of_descriptors(int result) noexcept nogil:
    """Sleep if out of descriptors, and return whether to retry. The failed call had no effect, so no sync is repeated."""
    cdef bint waits = result == EMFILE or result == ENFILE
    if stop_of_thread == NULL:
        return False
    (<atomic[uint32_t]*>waiting_of_thread).store(waits, memory_order_relaxed)       # relaxed: it publishes no other data
    if not waits:
        return False
    usleep(10_000)
    return (<atomic[uint32_t]*>stop_of_thread).load(memory_order_relaxed) == 0      # relaxed: only a polled flag


cdef int file_open(const char* path, OpenMode how, int* fd) noexcept nogil:
    cdef int result = active_hooks().open(path, how, fd)
    while wait_if_out_of_descriptors(result):
        result = active_hooks().open(path, how, fd)
    return result


cdef void file_close(int fd) noexcept nogil:
    active_hooks().close(fd)


cdef bint file_was_removed(int fd, const char* path, uint64_t* inode) noexcept nogil:
    """Whether `path` definitely no longer refers to the open file. `inode` caches the file's inode, and must start as 0."""
    cdef const FileHooks* hooks = active_hooks()
    return hooks.was_removed != NULL and hooks.was_removed(fd, path, inode)


cdef int file_size(int fd, uint64_t* size) noexcept nogil:
    return active_hooks().size(fd, size)


cdef int file_read(int fd, void* into, size_t size, uint64_t offset, size_t* got) noexcept nogil:
    """Read `size` bytes, or fewer at the end of the file."""
    cdef ssize_t count
    got[0] = 0
    while got[0] < size:
        count = active_hooks().read(fd, <char*> into + got[0], size - got[0], offset + got[0])
        if count == 0:
            break
        if count > 0:
            got[0] += count
        elif count != -EINTR:
            return -<int> count
    return 0


cdef int file_write(int fd, const void* data, size_t size, uint64_t offset) noexcept nogil:
    """Writes all of the bytes."""
    cdef ssize_t count
    cdef size_t done = 0
    while done < size:
        count = active_hooks().write(fd, <const char*> data + done, size - done, offset + done)
        if count > 0:
            done += count
        elif count == 0:
            return EIO
        elif count != -EINTR:
            return -<int> count
    return 0


cdef int file_preallocate(int fd, uint64_t size) noexcept nogil:
    """Allocates the blocks. New bytes read as zero."""
    cdef char zeros[4096]
    cdef uint64_t at = 0
    cdef size_t part
    cdef int result = active_hooks().preallocate(fd, size)
    if result != EOPNOTSUPP and result != EINVAL:
        return result
    memset(zeros, 0, sizeof(zeros))
    result = file_size(fd, &at)
    while result == 0 and at < size:
        part = min(sizeof(zeros), size - at)
        result = file_write(fd, zeros, part, at)
        at += part
    return result


cdef int file_truncate(int fd, uint64_t size) noexcept nogil:
    return active_hooks().truncate(fd, size)


cdef int file_sync(int fd) noexcept nogil:
    return active_hooks().sync(fd)


cdef int file_rename(const char* old, const char* new) noexcept nogil:
    """Rename a file. The new name is durable only after the directory is synced."""
    return active_hooks().rename(old, new)


cdef int file_unlink(const char* path) noexcept nogil:
    """A missing file is not an error."""
    return active_hooks().unlink(path)


cdef int file_exists(const char* path, bint* exists) noexcept nogil:
    return active_hooks().exists(path, exists)


cdef int directory_sync(const char* path) noexcept nogil:
    cdef int result = active_hooks().directory_sync(path)
    while wait_if_out_of_descriptors(result):
        result = active_hooks().directory_sync(path)
    return result


cdef int directory_list(const char* path, Vec[FileName]* names) noexcept nogil:
    cdef int result = active_hooks().directory_list(path, names)
    while wait_if_out_of_descriptors(result):
        result = active_hooks().directory_list(path, names)
    return result


cdef int directory_free_bytes(const char* path, uint64_t* bytes) noexcept nogil:
    """Find the free space of the directory's file system, without the blocks that are reserved for root."""
    return 0 if free_bytes_at(path, bytes) == 0 else errno


cdef int directory_make(const char* path) noexcept nogil:
    """An existing directory is not an error."""
    if posix_mkdir(path, 0o700) != 0:
        return 0 if errno == EEXIST else errno
    chown_to_owner(path)
    return 0


cdef int directory_sync_parent(const char* path) noexcept nogil:
    """Sync the parent of `path`, so that the directory entry for `path` is durable."""
    cdef char above[PATH_BYTES]
    cdef size_t length = strlen(path), i
    if length >= PATH_BYTES:
        return EINVAL
    for i in range(length + 1):
        above[i] = path[i]
    while length > 1 and above[length - 1] == c"/":
        length -= 1
    while length > 0 and above[length - 1] != c"/":
        length -= 1
    if length == 0:
        above[0] = c"."
        length = 1
    above[length] = 0
    return directory_sync(above)


cdef int file_lock(const char* path, int* fd) noexcept nogil:
    """Lock the file, or return EWOULDBLOCK if it is already locked.

    Forked children share the lock. It lasts until all copies of the descriptor are closed, or until `file_unlock`, which
    releases it for all of these processes and closes the descriptor.
    """
    cdef int result
    fd[0] = posix_open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
    if fd[0] < 0:
        return errno
    if lock_whole_file(fd[0], F_WRLCK) == 0:
        chown_to_owner(path)
        return 0
    result = EAGAIN if errno == EACCES else errno       # POSIX allows either for a lock that is held
    posix_close(fd[0])
    fd[0] = -1
    return result


cdef void file_unlock(int fd) noexcept nogil:
    lock_whole_file(fd, F_UNLCK)    # close() would not unlock while a forked child shares the descriptor
    posix_close(fd)


cdef int file_is_locked(const char* path, bint* locked) noexcept nogil:
    """Whether any process holds the lock. Creates and writes nothing."""
    cdef int result = 0
    cdef int fd = posix_open(path, O_RDONLY | O_CLOEXEC, 0)
    locked[0] = False
    if fd < 0:
        return 0 if errno == ENOENT else errno
    if holds_lock(fd, locked) != 0:
        result = errno
    posix_close(fd)
    return result


cdef void file_lock_write_pid(int fd) noexcept nogil:
    """Write this process's id into the lock file, for diagnostics. Errors are ignored."""
    # Bypass the hooks: a hook that buffers writes would keep the descriptor open, and the lock held.
    cdef char owner[32]
    cdef int length = snprintf(owner, sizeof(owner), b"%d\n", getpid())
    if system_truncate(fd, 0) == 0:
        system_write(fd, owner, length, 0)
