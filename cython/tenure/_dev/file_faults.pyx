"""Fault injection for file I/O. Only tests import this module.

`configure` replaces the operations in `file_seam.pyx` for the whole process. It takes a comma-separated list of faults:

    hold_unsynced               power loss: see below
    stall_sync=200ms            every sync takes that much longer (ns, us, ms, s); `until_told` waits for `let_syncs_go`
    stall_sync=3:200ms          only the third one; 3+ for the third and all that follow
    fail_sync=3:EIO             the third sync fails; 3+ as above. Also fail_write, fail_rename, fail_preallocate,
                                fail_open, fail_read. A file's sync and a directory's are both syncs
    short_write=100             no write takes more than 100 bytes at once

**Power loss.** With `hold_unsynced`, writes, truncations and preallocations are buffered in this process until their file
is synced, and creations, renames and deletions until their directory is synced. Reads see the buffered changes. SIGKILL
therefore simulates a worst-case power loss, and `lose_power` does so without killing the process. As in the kernel, a
failed sync discards the data that it should have made durable.

Thread-safe. One mutex guards all state, and is released while a sync stalls.
"""

from libc.errno cimport EIO, ENOENT, ENOMEM
from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset, strcmp, strlen, strncmp
from libcpp.atomic cimport atomic, memory_order_acquire, memory_order_release

from tenure._core.vec cimport Vec
from tenure._storage.compiled cimport (
    OPEN_CREATE, OPEN_EXISTING, PATH_BYTES, FileHooks, FileName, OpenMode, file_hooks_install, file_hooks_production,
)

import errno as errno_names


cdef extern from *:
    """
    #include <errno.h>
    #include <fcntl.h>
    #include <pthread.h>
    #include <stdio.h>
    #include <sys/stat.h>
    #include <time.h>
    #include <unistd.h>

    static pthread_mutex_t faults_mutex = PTHREAD_MUTEX_INITIALIZER;
    static inline void faults_lock() noexcept { pthread_mutex_lock(&faults_mutex); }
    static inline void faults_unlock() noexcept { pthread_mutex_unlock(&faults_mutex); }

    static inline bool same_file(int fd, unsigned long long* device, unsigned long long* inode) noexcept {
        struct stat found;
        if (fstat(fd, &found) != 0) return false;
        *device = found.st_dev;
        *inode = found.st_ino;
        return true;
    }
    static inline int open_nameless(const char* folder) noexcept {
        return open(folder, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    }
    static inline int open_again(int fd) noexcept {
        char path[64];
        snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
        return open(path, O_RDWR | O_CLOEXEC);
    }
    static inline int give_name(int fd, const char* name) noexcept {
        char path[64];
        snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
        unlink(name);
        return linkat(AT_FDCWD, path, AT_FDCWD, name, AT_SYMLINK_FOLLOW) == 0 ? 0 : errno;
    }
    static inline int duplicate(int fd) noexcept { return fcntl(fd, F_DUPFD_CLOEXEC, 0); }
    static inline int close_duplicate(int fd) noexcept { return close(fd); }
    static inline int last_errno() noexcept { return errno; }
    static inline void sleep_ns(long long ns) noexcept {
        struct timespec time = {static_cast<time_t>(ns / 1000000000), static_cast<long>(ns % 1000000000)};
        while (nanosleep(&time, &time) != 0 && errno == EINTR) {}
    }
    """
    void faults_lock() noexcept nogil
    void faults_unlock() noexcept nogil
    bint same_file(int fd, unsigned long long* device, unsigned long long* inode) noexcept nogil
    int open_nameless(const char* folder) noexcept nogil
    int open_again(int fd) noexcept nogil
    int give_name(int fd, const char* name) noexcept nogil
    int duplicate(int fd) noexcept nogil
    int close_duplicate(int fd) noexcept nogil
    int last_errno() noexcept nogil
    void sleep_ns(long long ns) noexcept nogil

cdef enum FileCallKind:
    SYNC = 0
    WRITE = 1
    RENAME = 2
    PREALLOCATE = 3
    OPEN = 4
    READ = 5
    FILE_CALL_KINDS = 6

KIND_NAMES = {"sync": SYNC, "write": WRITE, "rename": RENAME, "preallocate": PREALLOCATE, "open": OPEN, "read": READ}

cdef struct InjectedError:
    uint64_t calls
    uint64_t failing_call       # the call that fails, counted from 1; 0 = none
    bint is_persistent          # later calls fail too
    int32_t errno_value

cdef enum UnsyncedKind:
    UNSYNCED_WRITE = 0
    UNSYNCED_TRUNCATE = 1
    UNSYNCED_PREALLOCATE = 2
    UNSYNCED_CREATE = 3
    UNSYNCED_RENAME = 4
    UNSYNCED_UNLINK = 5

cdef struct UnsyncedChange:
    int kind
    uint64_t offset
    uint64_t size
    char* bytes

cdef struct UnsyncedFile:
    unsigned long long device
    unsigned long long inode
    int fd                      # a duplicate, which keeps the inode alive
    uint64_t size
    Vec[UnsyncedChange] changes

cdef struct UnsyncedName:
    int kind
    int fd                      # UNSYNCED_CREATE: our descriptor of the unnamed file
    char path[PATH_BYTES]
    char to[PATH_BYTES]         # UNSYNCED_RENAME

cdef InjectedError injected_errors[FILE_CALL_KINDS]
cdef bint holding = False
cdef size_t short_write = 0
cdef uint64_t stall_at = 0
cdef bint stall_onwards = False
cdef int64_t stall_ns = 0       # negative: until `let_syncs_go`
cdef atomic[int32_t] told
cdef Vec[UnsyncedFile] files
cdef Vec[UnsyncedName] names
cdef const FileHooks* real = file_hooks_production()


cdef int count_call(FileCallKind kind, uint64_t* call) noexcept nogil:
    """Count a call and return the errno to inject, or 0. Requires the mutex."""
    cdef InjectedError* injected = &injected_errors[<int> kind]
    injected.calls += 1
    call[0] = injected.calls
    if (injected.failing_call
            and (injected.calls == injected.failing_call
                 or (injected.is_persistent and injected.calls > injected.failing_call))):
        return injected.errno_value
    return 0


cdef void stall(uint64_t call) noexcept nogil:
    """The caller must not hold the mutex."""
    cdef int64_t lasts_ns = 0
    faults_lock()
    if stall_at != 0 and (call == stall_at or (stall_onwards and call > stall_at)):
        lasts_ns = stall_ns
    faults_unlock()
    if lasts_ns > 0:
        sleep_ns(lasts_ns)
    if lasts_ns >= 0:
        return
    # acquire: pairs with `let_syncs_go`
    while told.load(memory_order_acquire) == 0:
        sleep_ns(1_000_000)


# ---- held files ----

cdef UnsyncedFile* get_unsynced_file(int fd, bint create) noexcept nogil:
    cdef size_t i
    cdef UnsyncedFile added
    memset(&added, 0, sizeof(added))
    if not same_file(fd, &added.device, &added.inode):
        return NULL
    for i in range(files.size):
        if files.data[i].device == added.device and files.data[i].inode == added.inode:
            return &files.data[i]
    if not create or real.size(fd, &added.size) != 0:
        return NULL
    added.fd = duplicate(fd)
    if added.fd < 0 or not files.push(added):
        return NULL
    return &files.data[files.size - 1]


cdef void drop_unsynced_file(UnsyncedFile* file) noexcept nogil:
    cdef size_t i
    for i in range(file.changes.size):
        free(file.changes.data[i].bytes)
    file.changes.release()
    close_duplicate(file.fd)
    files.remove(<size_t> (file - files.data))


cdef int apply_unsynced_changes(UnsyncedFile* file) noexcept nogil:
    """Apply the held operations to the real file, in order. 0 or an errno."""
    cdef size_t i
    cdef uint64_t done
    cdef ssize_t count
    cdef UnsyncedChange* change
    cdef int result = 0
    for i in range(file.changes.size):
        change = &file.changes.data[i]
        done = 0
        if change.kind == UNSYNCED_TRUNCATE:
            result = real.truncate(file.fd, change.size)
        elif change.kind == UNSYNCED_PREALLOCATE:
            result = real.preallocate(file.fd, change.size)
        while change.kind == UNSYNCED_WRITE and done < change.size and result == 0:
            count = real.write(file.fd, change.bytes + done, change.size - done, change.offset + done)
            if count <= 0:
                result = -<int> count if count < 0 else EIO
            done += count
        if result != 0:
            break
    return result


cdef int buffer_change(int fd, int kind, const void* bytes, uint64_t size, uint64_t offset) noexcept nogil:
    cdef UnsyncedChange change
    cdef UnsyncedFile* file = get_unsynced_file(fd, True)
    if file == NULL:
        return ENOMEM
    change.kind = kind
    change.offset = offset
    change.size = size
    change.bytes = NULL
    if kind == UNSYNCED_WRITE:
        change.bytes = <char*> malloc(size + 1)
        if change.bytes == NULL:
            return ENOMEM
        memcpy(change.bytes, bytes, size)
        file.size = max(file.size, offset + size)
    elif kind == UNSYNCED_TRUNCATE:
        file.size = size
    else:
        file.size = max(file.size, size)
    if not file.changes.push(change):
        free(change.bytes)
        return ENOMEM
    return 0


cdef ssize_t read_unsynced(UnsyncedFile* file, int fd, char* into, size_t size, uint64_t offset) noexcept nogil:
    cdef size_t i
    cdef uint64_t begin, end
    cdef UnsyncedChange* change
    cdef ssize_t count
    if offset >= file.size:
        return 0
    size = min(size, file.size - offset)
    count = real.read(fd, into, size, offset)
    if count < 0:
        return count
    memset(into + count, 0, size - count)
    for i in range(file.changes.size):
        change = &file.changes.data[i]
        if change.kind == UNSYNCED_TRUNCATE and change.size < offset + size:
            begin = max(change.size, offset)
            memset(into + (begin - offset), 0, offset + size - begin)
        elif change.kind == UNSYNCED_WRITE:
            begin = max(change.offset, offset)
            end = min(change.offset + change.size, offset + size)
            if begin < end:
                memcpy(into + (begin - offset), change.bytes + (begin - change.offset), end - begin)
    return size


# ---- held names ----

cdef size_t folder_prefix_length(const char* path) noexcept nogil:
    cdef size_t length = strlen(path)
    while length > 0 and path[length - 1] != c"/":
        length -= 1
    return length


cdef bint is_in_folder(const char* path, const char* folder) noexcept nogil:
    cdef size_t length = folder_prefix_length(path)
    return length == strlen(folder) + 1 and strncmp(path, folder, length - 1) == 0


cdef void copy_path(char* into, const char* path) noexcept nogil:
    memcpy(into, path, min(strlen(path) + 1, <size_t> PATH_BYTES))
    into[PATH_BYTES - 1] = 0


cdef bint resolve_path(const char* path, char* name, int* fd) noexcept nogil:
    """Resolve `path` through the buffered changes to a real name or an unnamed file. False if it was removed."""
    cdef size_t i = names.size
    fd[0] = -1
    copy_path(name, path)
    while i > 0:
        i -= 1
        if names.data[i].kind == UNSYNCED_RENAME and strcmp(names.data[i].to, name) == 0:
            copy_path(name, names.data[i].path)
        elif strcmp(names.data[i].path, name) == 0:
            fd[0] = names.data[i].fd
            return names.data[i].kind == UNSYNCED_CREATE
    return True


cdef int buffer_name_change(int kind, int fd, const char* path, const char* to) noexcept nogil:
    cdef UnsyncedName name
    name.kind = kind
    name.fd = fd
    copy_path(name.path, path)
    copy_path(name.to, to)
    return 0 if names.push(name) else ENOMEM


cdef int apply_unsynced_names(const char* folder) noexcept nogil:
    cdef size_t i = 0
    cdef UnsyncedName* name
    cdef int result = 0
    while result == 0 and i < names.size:
        name = &names.data[i]
        if not is_in_folder(name.path, folder):
            i += 1
            continue
        if name.kind == UNSYNCED_CREATE:
            result = give_name(name.fd, name.path)
            close_duplicate(name.fd)
        elif name.kind == UNSYNCED_RENAME:
            result = real.rename(name.path, name.to)
        else:
            result = real.unlink(name.path)
        names.remove(i)
    return result


cdef void drop_all_unsynced() noexcept nogil:
    cdef size_t i
    while files.size:
        drop_unsynced_file(&files.data[0])
    for i in range(names.size):
        if names.data[i].fd >= 0:
            close_duplicate(names.data[i].fd)
    names.clear()


# ---- hooks ----

cdef int faulty_open(const char* path, OpenMode how, int* fd) noexcept nogil:
    cdef char name[PATH_BYTES]
    cdef uint64_t call
    cdef int nameless, result, mine
    cdef bint exists = False
    faults_lock()
    result = count_call(OPEN, &call)
    if result == 0 and not holding:
        result = real.open(path, how, fd)
    elif result == 0:
        if resolve_path(path, name, &nameless):
            result = 0
            if nameless >= 0:
                fd[0] = open_again(nameless)
                exists = True
            else:
                result = real.exists(name, &exists)
                if result == 0 and exists:
                    result = real.open(name, OPEN_EXISTING, fd)
            if result == 0 and exists and fd[0] < 0:
                result = last_errno()
            if result == 0 and exists and how == OPEN_CREATE:
                result = buffer_change(fd[0], UNSYNCED_TRUNCATE, NULL, 0, 0)
        if result == 0 and not exists:
            if how != OPEN_CREATE:
                result = ENOENT
            else:
                copy_path(name, path)
                name[folder_prefix_length(name)] = 0
                fd[0] = open_nameless(name)
                mine = duplicate(fd[0]) if fd[0] >= 0 else -1
                result = buffer_name_change(UNSYNCED_CREATE, mine, path, b"") if mine >= 0 else last_errno()
    faults_unlock()
    return result


cdef int faulty_size(int fd, uint64_t* size) noexcept nogil:
    cdef int result = 0
    cdef UnsyncedFile* file
    faults_lock()
    file = get_unsynced_file(fd, False)
    if file != NULL:
        size[0] = file.size
    else:
        result = real.size(fd, size)
    faults_unlock()
    return result


cdef ssize_t faulty_read(int fd, void* into, size_t size, uint64_t offset) noexcept nogil:
    cdef uint64_t call
    cdef ssize_t count
    cdef UnsyncedFile* file
    faults_lock()
    count = -count_call(READ, &call)
    if count == 0:
        file = get_unsynced_file(fd, False)
        count = read_unsynced(file, fd, <char*> into, size, offset) if file != NULL else real.read(fd, into, size, offset)
    faults_unlock()
    return count


cdef ssize_t faulty_write(int fd, const void* data, size_t size, uint64_t offset) noexcept nogil:
    cdef uint64_t call
    cdef ssize_t result
    faults_lock()
    result = -count_call(WRITE, &call)
    if result == 0:
        if short_write:
            size = min(size, short_write)
        if holding:
            result = -buffer_change(fd, UNSYNCED_WRITE, data, size, offset)
            if result == 0:
                result = size
        else:
            result = real.write(fd, data, size, offset)
    faults_unlock()
    return result


cdef int faulty_preallocate(int fd, uint64_t size) noexcept nogil:
    cdef uint64_t call
    cdef int result
    faults_lock()
    result = count_call(PREALLOCATE, &call)
    if result == 0:
        result = buffer_change(fd, UNSYNCED_PREALLOCATE, NULL, size, 0) if holding else real.preallocate(fd, size)
    faults_unlock()
    return result


cdef int faulty_truncate(int fd, uint64_t size) noexcept nogil:
    cdef int result
    faults_lock()
    result = buffer_change(fd, UNSYNCED_TRUNCATE, NULL, size, 0) if holding else real.truncate(fd, size)
    faults_unlock()
    return result


cdef int faulty_sync(int fd) noexcept nogil:
    cdef uint64_t call
    cdef UnsyncedFile* file
    cdef int result
    faults_lock()
    result = count_call(SYNC, &call)
    faults_unlock()
    stall(call)
    faults_lock()
    file = get_unsynced_file(fd, False)
    if file != NULL:
        if result == 0:
            result = apply_unsynced_changes(file)
        drop_unsynced_file(file)
    faults_unlock()
    return result if result != 0 else real.sync(fd)


cdef int faulty_rename(const char* old, const char* new) noexcept nogil:
    cdef char name[PATH_BYTES]
    cdef uint64_t call
    cdef int fd, result
    faults_lock()
    result = count_call(RENAME, &call)
    if result == 0:
        if not holding:
            result = real.rename(old, new)
        else:
            result = buffer_name_change(UNSYNCED_RENAME, -1, old, new) if resolve_path(old, name, &fd) else ENOENT
    faults_unlock()
    return result


cdef int faulty_unlink(const char* path) noexcept nogil:
    cdef char name[PATH_BYTES]
    cdef int fd, result = 0
    faults_lock()
    if not holding:
        result = real.unlink(path)
    elif resolve_path(path, name, &fd):
        result = buffer_name_change(UNSYNCED_UNLINK, -1, path, b"")
    faults_unlock()
    return result


cdef int faulty_exists(const char* path, bint* exists) noexcept nogil:
    cdef char name[PATH_BYTES]
    cdef int fd, result = 0
    faults_lock()
    exists[0] = resolve_path(path, name, &fd)
    if exists[0] and fd < 0:
        result = real.exists(name, exists)
    faults_unlock()
    return result


cdef int faulty_directory_sync(const char* path) noexcept nogil:
    cdef uint64_t call
    cdef int result
    faults_lock()
    result = count_call(SYNC, &call)
    faults_unlock()
    stall(call)
    faults_lock()
    if result == 0:
        result = apply_unsynced_names(path)
    faults_unlock()
    return result if result != 0 else real.directory_sync(path)


cdef void remove_from_listing(Vec[FileName]* listed, const char* name) noexcept nogil:
    cdef size_t i
    for i in range(listed.size):
        if strcmp(listed.data[i].text, name) == 0:
            listed.remove(i)
            return


cdef int add_to_listing(Vec[FileName]* listed, const char* name) noexcept nogil:
    cdef FileName added
    remove_from_listing(listed, name)
    memset(&added, 0, sizeof(added))
    memcpy(added.text, name, min(strlen(name), sizeof(added.text) - 1))
    return 0 if listed.push(added) else ENOMEM


cdef int faulty_directory_list(const char* path, Vec[FileName]* listed) noexcept nogil:
    cdef size_t i
    cdef UnsyncedName* name
    cdef int result
    faults_lock()
    result = real.directory_list(path, listed)
    for i in range(names.size):
        name = &names.data[i]
        if result != 0 or not is_in_folder(name.path, path):
            continue
        if name.kind != UNSYNCED_CREATE:
            remove_from_listing(listed, name.path + folder_prefix_length(name.path))
        if name.kind == UNSYNCED_CREATE:
            result = add_to_listing(listed, name.path + folder_prefix_length(name.path))
        elif name.kind == UNSYNCED_RENAME:
            result = add_to_listing(listed, name.to + folder_prefix_length(name.to))
    faults_unlock()
    return result


cdef FileHooks faulty
faulty.open = faulty_open
faulty.close = real.close
faulty.size = faulty_size
faulty.read = faulty_read
faulty.write = faulty_write
faulty.preallocate = faulty_preallocate
faulty.truncate = faulty_truncate
faulty.sync = faulty_sync
faulty.rename = faulty_rename
faulty.unlink = faulty_unlink
faulty.exists = faulty_exists
faulty.was_removed = real.was_removed
faulty.directory_sync = faulty_directory_sync
faulty.directory_list = faulty_directory_list


# ---- Python API ----

UNITS_NS = {"ns": 1, "us": 1_000, "ms": 1_000_000, "s": 1_000_000_000}


cdef tuple parse_call_range(str text):
    """Parse an optional `3:` or `3+:` prefix into (first call, onwards, remaining text)."""
    first, colon, rest = text.partition(":")
    if not colon:
        return 1, True, text
    return int(first.removesuffix("+")), first.endswith("+"), rest


cdef int64_t parse_duration_ns(str text) except? -2:
    if text == "until_told":
        return -1
    for unit, factor in UNITS_NS.items():
        if text.endswith(unit) and text.removesuffix(unit).isdigit():
            return int(text.removesuffix(unit)) * factor
    raise ValueError(f"not a duration: {text!r}")


cdef apply_fault_setting(str item):
    global holding, short_write, stall_at, stall_onwards, stall_ns
    name, _, value = item.partition("=")
    if name == "hold_unsynced" and not value:
        holding = True
    elif name == "short_write":
        short_write = int(value)
    elif name == "stall_sync":
        stall_at, stall_onwards, rest = parse_call_range(value)
        stall_ns = parse_duration_ns(rest)
    elif name.startswith("fail_") and name.removeprefix("fail_") in KIND_NAMES:
        first, onwards, reason = parse_call_range(value)
        number = getattr(errno_names, reason, None) if reason.startswith("E") else None
        if number is None:
            raise ValueError(f"not the name of an errno: {reason!r}")
        kind = <int> KIND_NAMES[name.removeprefix("fail_")]
        injected_errors[kind].failing_call, injected_errors[kind].is_persistent, injected_errors[kind].errno_value = (
            first, onwards, number)
    else:
        raise ValueError(f"not a storage fault: {item!r}")


def configure(str specification not None) -> None:
    """Replace this process's storage faults and reset the call counters."""
    clear()
    try:
        for item in specification.split(","):
            apply_fault_setting(item.strip())
    except BaseException:
        clear()
        raise
    # release, although nothing relies on it: the hooks are installed next
    told.store(0, memory_order_release)
    file_hooks_install(&faulty)


def clear() -> None:
    """Remove all faults. Unsynced data that was held back is lost."""
    global holding, short_write, stall_at, stall_ns
    let_syncs_go()
    file_hooks_install(NULL)
    faults_lock()
    drop_all_unsynced()
    memset(injected_errors, 0, sizeof(injected_errors))
    holding = False
    short_write = stall_at = stall_ns = 0
    faults_unlock()


def lose_power() -> None:
    """Discard all unsynced changes. The caller must reopen its files."""
    faults_lock()
    drop_all_unsynced()
    faults_unlock()


def let_syncs_go() -> None:
    """Release all current and future `until_told` stalls."""
    # release: pairs with the acquire in `stall`
    told.store(1, memory_order_release)


def calls() -> dict[str, int]:
    """How often each kind of operation was called since `configure`."""
    cdef InjectedError counted[<int> FILE_CALL_KINDS]
    faults_lock()
    memcpy(counted, injected_errors, sizeof(counted))
    faults_unlock()
    return {name: counted[<int> kind].calls for name, kind in KIND_NAMES.items()}
