"""Opens a host's data directory: checks its identity, locks it, and counts the start.

The file `lock` is locked while the directory is open; it contains the owner's process id, for information only. The file
`identity` is replaced atomically at every start (write a temporary file, sync, rename, sync the directory). A directory that
may belong to something else is never modified. Not thread-safe.
"""

cimport cython
from libc.errno cimport EAGAIN, EDQUOT, EIO, EMFILE, ENAMETOOLONG, ENFILE, ENOMEM, ENOSPC, ENOTEMPTY
from libc.stdint cimport uint8_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset, strcmp, strlen

from tenure._core.literals cimport c_string_starts_with
from tenure._core.vec cimport Vec
from tenure._storage.format cimport (
    IDENTITY_HAS_LOG, IDENTITY_HAS_MARK, IDENTITY_VERSION, OLDEST_IDENTITY_VERSION, IdentityFile, file_header_checksum,
)

import os

from tenure.errors import InvalidArgument

cdef enum:
    FILE_NAME_BYTES = 96        # space for a file name after the directory's path


cdef int write_identity(const Directory* directory) noexcept nogil:
    """Durably replace `identity` with the struct's values. Returns 0 or an errno."""
    cdef char temporary[PATH_BYTES]
    cdef char final[PATH_BYTES]
    cdef IdentityFile identity
    cdef int fd, result
    path_join(temporary, directory.path, b"identity.new")
    path_join(final, directory.path, b"identity")
    memset(&identity, 0, sizeof(identity))
    memcpy(identity.magic, b"tenureID", sizeof(identity.magic))
    identity.version = IDENTITY_VERSION
    memcpy(identity.cluster_id, directory.cluster_id, 16)
    identity.host_id = directory.host_id
    identity.start_counter = directory.start_counter
    identity.member_id = 0 if directory.member_id == directory.host_id else directory.member_id
    identity.flags = (IDENTITY_HAS_LOG if directory.has_log else 0) | (IDENTITY_HAS_MARK if directory.has_mark else 0)
    identity.checksum = file_header_checksum(&identity, sizeof(identity))
    result = file_open(temporary, OPEN_CREATE, &fd)
    if result != 0:
        return result
    result = file_write(fd, &identity, sizeof(identity), 0)
    if result == 0 and directory.sync:
        result = file_sync(fd)
    file_close(fd)
    if result == 0:
        result = file_rename(temporary, final)
    if result == 0 and directory.sync:
        result = directory_sync(directory.path)
    return result


cdef bint is_allowed_without_identity(const char* name) noexcept nogil:
    """Whether this file may exist in a directory that has no identity yet."""
    return (
        strcmp(name, b"lock") == 0 or strcmp(name, b"identity.new") == 0 or strcmp(name, b"lost+found") == 0
        or strcmp(name, b"members") == 0 or strcmp(name, b"members.new") == 0   # may be left over after a crash
        or strcmp(name, b"time") == 0 or strcmp(name, b"version") == 0 or strcmp(name, b"version.new") == 0
        or strcmp(name, b"reached") == 0 or c_string_starts_with(name, b".")
    )


cdef bint check_empty(const Directory* directory, StorageError* error) noexcept nogil:
    """Check that a directory without an identity file contains no unexpected files."""
    cdef Vec[FileName] names
    cdef char path[PATH_BYTES]
    cdef size_t i
    cdef int result
    memset(&names, 0, sizeof(names))
    result = directory_list(directory.path, &names)
    if result != 0:
        storage_error_set(error, storage_code_from_errno(result), result, 0, directory.path)
    else:
        for i in range(names.size):
            if not is_allowed_without_identity(names.data[i].text):
                path_join(path, directory.path, names.data[i].text)
                storage_error_set(error, STORAGE_BAD_DIRECTORY, ENOTEMPTY, 0, path)
                result = -1
                break
    names.release()
    return result == 0


cdef bint load_identity(const char* path, IdentityFile* identity, bint* exists, StorageError* error) noexcept nogil:
    """Read and verify an identity file. Returns False and sets `error` on failure; a missing file is not an error."""
    cdef uint64_t size = 0
    cdef size_t got = 0
    cdef int fd
    cdef int result
    exists[0] = False
    result = file_exists(path, exists)
    if result == 0 and not exists[0]:
        return True
    if result == 0:
        result = file_open(path, OPEN_READ_ONLY, &fd)
        if result == 0:
            result = file_size(fd, &size)
            if result == 0:
                result = file_read(fd, identity, sizeof(IdentityFile), 0, &got)
            file_close(fd)
    if result != 0:
        storage_error_set(error, storage_code_from_errno(result), result, 0, path)
        return False
    if (
            got < sizeof(IdentityFile) or memcmp(identity.magic, b"tenureID", sizeof(identity.magic)) != 0
            or identity.checksum != file_header_checksum(identity, sizeof(IdentityFile))):
        storage_error_set(error, STORAGE_BAD_DIRECTORY, 0, 0, path)
        error.detail = DETAIL_IDENTITY
        return False
    if identity.version > IDENTITY_VERSION:
        storage_error_set(error, STORAGE_NEWER_FORMAT, IDENTITY_VERSION, identity.version, path)
        return False
    if identity.version < OLDEST_IDENTITY_VERSION:
        storage_error_set(error, STORAGE_OLDER_FORMAT, OLDEST_IDENTITY_VERSION, identity.version, path)
        return False
    return True


cdef void adopt_identity(Directory* directory, const IdentityFile* identity) noexcept nogil:
    memcpy(directory.cluster_id, identity.cluster_id, 16)
    directory.host_id = identity.host_id
    directory.member_id = identity.host_id if identity.member_id == 0 else identity.member_id
    directory.start_counter = identity.start_counter
    directory.has_log = (identity.flags & IDENTITY_HAS_LOG) != 0
    directory.has_mark = (identity.flags & IDENTITY_HAS_MARK) != 0


cdef bint read_identity(Directory* directory, StorageError* error) noexcept nogil:
    """Check the stored identity against the expected one. For a new directory, `write_identity` creates it later."""
    cdef char path[PATH_BYTES]
    cdef IdentityFile identity
    cdef bint exists = False
    path_join(path, directory.path, b"identity")
    if not load_identity(path, &identity, &exists, error):
        return False
    directory.was_empty = not exists
    if not exists:
        return check_empty(directory, error)
    if memcmp(identity.cluster_id, directory.cluster_id, 16) != 0 or directory.host_id not in (
            identity.host_id, identity.member_id):
        storage_error_set(error, STORAGE_FOREIGN, 0, 0, path)
        return False
    adopt_identity(directory, &identity)
    return True


cdef bint take_lock(Directory* directory, StorageError* error) noexcept nogil:
    cdef char path[PATH_BYTES]
    cdef int result
    path_join(path, directory.path, b"lock")
    result = file_lock(path, &directory.lock_fd)
    if result == EAGAIN:
        storage_error_set(error, STORAGE_LOCKED, result, 0, path)
        return False
    if result != 0:
        storage_error_set(error, storage_code_from_errno(result), result, 0, path)
    return result == 0


cdef Directory* directory_new(const char* path, StorageError* error) noexcept nogil:
    """Allocate an unlocked `Directory` for `path`. Returns null and sets `error` on failure."""
    cdef Directory* directory
    memset(error, 0, sizeof(StorageError))
    if strlen(path) + FILE_NAME_BYTES > sizeof(directory.path):
        storage_error_set(error, STORAGE_IO, ENAMETOOLONG, 0, path)
        return NULL
    directory = <Directory*> calloc(1, sizeof(Directory))
    if directory == NULL:
        storage_error_set(error, STORAGE_MEMORY, 0, 0, path)
        return NULL
    memcpy(directory.path, path, strlen(path) + 1)
    directory.lock_fd = -1
    return directory


cdef Directory* directory_open(
        const char* path, const uint8_t* cluster_id, uint64_t host_id, bint sync, StorageError* error) noexcept nogil:
    cdef Directory* directory = directory_new(path, error)
    cdef int result
    if directory == NULL:
        return NULL
    memcpy(directory.cluster_id, cluster_id, 16)
    directory.host_id = directory.member_id = host_id
    directory.sync = sync
    result = directory_make(path)
    if result != 0:
        storage_error_set(error, storage_code_from_errno(result), result, 0, path)
    # checked before the lock file is created, so that a foreign directory stays untouched, and again under the lock
    elif read_identity(directory, error) and take_lock(directory, error) and read_identity(directory, error):
        file_lock_write_pid(directory.lock_fd)
        directory.start_counter += 1
        directory.has_mark = directory.has_mark and sync
        if directory.was_empty and sync:
            # Sync even if the directory existed: a killed process may have created it without syncing.
            result = directory_sync_parent(path)
            if result not in (0, EIO, ENOSPC, EDQUOT, ENOMEM, EMFILE, ENFILE):
                # The disk works, but the parent belongs to another user, is read-only, or does not support syncing.
                directory.parent_sync_error = result
                result = 0
        if result == 0:
            result = write_identity(directory)
        if result == 0:
            return directory
        storage_error_set(error, storage_code_from_errno(result), result, 0, path)
    directory_close(directory)
    return NULL


cdef Directory* directory_inspect(const char* path, bint holds_lock, StorageError* error) noexcept nogil:
    """Open a directory read-only, without locking it, and accept its stored identity.

    Returns null and sets `error` on failure. A locked directory is a failure unless `holds_lock` is set.
    """
    cdef Directory* directory = directory_new(path, error)
    cdef char lock[PATH_BYTES]
    cdef IdentityFile identity
    cdef bint locked = False, exists = False
    cdef int result
    if directory == NULL:
        return NULL
    path_join(lock, path, b"lock")
    result = 0 if holds_lock else file_is_locked(lock, &locked)
    if result != 0:
        storage_error_set(error, storage_code_from_errno(result), result, 0, lock)
    elif locked:
        storage_error_set(error, STORAGE_LOCKED, 0, 0, lock)
    else:
        path_join(lock, path, b"identity")
        if load_identity(lock, &identity, &exists, error):
            if exists:
                adopt_identity(directory, &identity)
                return directory
            storage_error_set(error, STORAGE_BAD_DIRECTORY, 0, 0, path)
    directory_close(directory)
    return NULL


cdef int directory_set_identity(Directory* directory, uint64_t member_id, uint64_t start_counter) noexcept nogil:
    cdef Directory next = directory[0]
    cdef int result
    next.member_id = member_id
    next.start_counter = start_counter
    result = write_identity(&next)
    if result == 0:
        directory.member_id = member_id
        directory.start_counter = start_counter
    return result


cdef int directory_set_has_log(Directory* directory) noexcept nogil:
    """Record that a durable log exists, so that a missing log is detected as data loss. Returns 0 or an errno."""
    if directory.has_log:
        return 0
    directory.has_log = True
    return write_identity(directory)


cdef int directory_set_has_mark(Directory* directory) noexcept nogil:
    """Record that the log and its sync mark exist and are durable. Returns 0 or an errno."""
    directory.has_log = directory.has_mark = True
    return write_identity(directory)


cdef void directory_close(Directory* directory) noexcept nogil:
    if directory == NULL:
        return
    if directory.lock_fd >= 0:
        file_unlock(directory.lock_fd)
    free(directory)


# ---- Python interface, for tools that inspect a directory before opening it ----

def identity_of(path) -> tuple[bytes, int, int, int] | None:
    """Return the directory's (cluster id, host id, start count, member id), or None if it has no identity file.

    The host id comes from the settings that created the directory. The member id is the id within the group.

    Raises:
        StorageError: the identity cannot be read, is damaged, or was written by a newer tenure.
    """
    cdef bytes name = os.fsencode(os.path.join(path, "identity"))
    cdef const char* c_name = name
    cdef IdentityFile identity
    cdef StorageError error
    cdef bint exists = False, read
    if len(name) >= PATH_BYTES:
        raise InvalidArgument("the path is too long")
    memset(&error, 0, sizeof(error))
    with nogil:
        read = load_identity(c_name, &identity, &exists, &error)
    if not read:
        raise storage_exception(&error)
    if not exists:
        return None
    return (
        (<char*> identity.cluster_id)[:16], identity.host_id, identity.start_counter, identity.member_id or identity.host_id)


@cython.final
cdef class DirectoryLock:
    """Holds a directory's lock from construction until `close`, so that no member can open it."""

    cdef int fd

    def __cinit__(self, path):
        cdef bytes name = os.fsencode(path)
        cdef Directory directory
        cdef StorageError error
        cdef bint taken
        if <size_t> len(name) + FILE_NAME_BYTES > sizeof(directory.path):
            raise InvalidArgument("the path is too long")
        self.fd = -1
        memset(&directory, 0, sizeof(directory))
        memset(&error, 0, sizeof(error))
        memcpy(directory.path, <const char*> name, len(name))
        with nogil:
            taken = take_lock(&directory, &error)
        if not taken:
            raise storage_exception(&error)
        self.fd = directory.lock_fd
        file_lock_write_pid(self.fd)

    def __dealloc__(self):
        self.close()

    def close(self) -> None:
        """Release the lock. May be called repeatedly."""
        if self.fd >= 0:
            file_unlock(self.fd)
            self.fd = -1

    def __enter__(self) -> DirectoryLock:
        return self

    def __exit__(self, *_) -> None:
        self.close()
