"""Converts the storage package's error structs to the exceptions of `tenure.errors`."""

from libc.errno cimport EACCES, EDQUOT, EIO, EMFILE, ENFILE, ENOMEM, ENOSPC, ENOTEMPTY, EPERM
from libc.stdint cimport int32_t, uint64_t
from libc.string cimport memset, strlen

import os
import shlex

from tenure import errors

REMEDIES = (
    "If the other members have a leader, start this one with an empty directory, and it will catch up from them; "
    "it then needs all members in its settings, or --join. "
    "Otherwise keep the directory: if there are no other members, `tenure recover` saves what is intact. "
    "If the others cannot elect a leader, as in a group of two, run `tenure recover` on the one with the newest log"
)
WORK_FOLDERS = frozenset({"recovered", "restoring", "upgraded"})        # where commands build a directory's new files


cdef void storage_error_set(
        StorageError* error, int32_t code, int32_t errno_value, uint64_t offset, const char* path) noexcept nogil:
    cdef size_t i
    memset(error, 0, sizeof(StorageError))
    error.code = code
    error.errno_value = errno_value
    error.offset = offset
    if path != NULL:
        for i in range(min(strlen(path), sizeof(error.path) - 1)):
            error.path[i] = path[i]


cdef int32_t storage_code_from_errno(int32_t errno_value) noexcept nogil:
    if errno_value == EMFILE or errno_value == ENFILE:
        return STORAGE_DESCRIPTORS
    if errno_value == ENOMEM:
        return STORAGE_MEMORY
    return STORAGE_FULL if errno_value == ENOSPC or errno_value == EDQUOT else STORAGE_IO


cdef object storage_exception(const StorageError* error):
    path = os.fsdecode(error.path)
    number = error.errno_value or None
    reason = os.strerror(number) if number else ""
    if error.code == STORAGE_FULL:
        return errors.DiskFull(f"no space left for {path}", path=path, errno=number)
    if error.code == STORAGE_CORRUPT:
        return errors.CorruptLog(f"{path} {describe_corruption(error)}; nothing was changed", path=path, offset=error.offset)
    if error.code == STORAGE_NEWER_FORMAT:
        return errors.NewerFormat(
            f"{path} was written by a newer tenure{describe_writer_version(path)}; nothing was changed: "
            "start it with that version",
            path=path, found=error.offset, supported=error.errno_value)
    if error.code == STORAGE_OLDER_FORMAT:
        return errors.OlderFormat(
            f"{path} was written by the first version of tenure; nothing was changed: "
            f"convert it with `tenure upgrade {shlex.quote(os.path.dirname(path))}`",
            path=path, found=error.offset, supported=error.errno_value)
    if error.code == STORAGE_FOREIGN:
        return errors.ForeignCluster(
            f"{path} belongs to another cluster, or to another member of this one: check the cluster name and member id",
            path=path, found="another", expected="this one")
    if error.code == STORAGE_LOCKED:
        return directory_locked_error(locking_pid(path), path)
    if error.code == STORAGE_MEMORY:
        return MemoryError(f"cannot allocate memory for the log in {path}")
    if error.detail == DETAIL_IDENTITY:
        return errors.StorageError(f"{path} is damaged; nothing was changed. {REMEDIES}", path=path)
    if error.code == STORAGE_BAD_DIRECTORY:
        return errors.StorageError(describe_bad_directory(error), path=path)
    if error.code == STORAGE_REMOVED:
        return errors.StorageError(f"{path} was removed or moved while the log was open", path=path, errno=number)
    if error.code == STORAGE_MISUSE:
        return errors.InvalidArgument("entries must be consecutive, continue the log, and each fit in one record")
    return errors.StorageError(f"{path}: {reason or 'storage failed'}{owner_of(path, number)}", path=path, errno=number)


cdef str bad_directory_path(const StorageError* error):
    """Return the directory that a STORAGE_BAD_DIRECTORY refers to. With ENOTEMPTY, `error.path` is an entry in it."""
    path = os.fsdecode(error.path)
    return os.path.dirname(path) if error.errno_value == ENOTEMPTY else path


cdef str describe_bad_directory(const StorageError* error):
    directory = bad_directory_path(error)
    if error.errno_value != ENOTEMPTY or has_tenure_files(directory):
        return f"{directory}: not a complete tenure data directory"
    return (
        f"{directory} is not a tenure data directory, and already contains {os.path.basename(os.fsdecode(error.path))!r}; "
        "nothing was changed: give the store a new or empty directory of its own")


cdef str describe_corruption(const StorageError* error):
    """Describe what is wrong with the file in a STORAGE_CORRUPT error."""
    if error.detail == DETAIL_UNLOADABLE_SNAPSHOT:
        return (
            "is intact, but this state machine cannot load it. Open the directory with the code that wrote it: a `Replicated` "
            "class, another state machine of your own, or a newer tenure")
    if error.detail == DETAIL_INCONSISTENT:
        return f"has a batch at offset {error.offset} whose checksums are valid, but whose records do not fit the log"
    where = f"is damaged at offset {error.offset}"
    if error.detail == DETAIL_SHORT_SEGMENT:
        return f"{where}: the file is shorter than its header says"
    if error.detail == DETAIL_ENDS_BEFORE_MARK:
        return f"{where}: the log ends there, but later writes had been synced"
    return where


cdef object startup_exception(const StorageError* error):
    refusal = storage_exception(error)
    if (
            (error.code == STORAGE_CORRUPT and error.detail != DETAIL_UNLOADABLE_SNAPSHOT)
            or (error.code == STORAGE_IO and error.errno_value == EIO)
            or (error.code == STORAGE_BAD_DIRECTORY and error.detail == DETAIL_NONE
                and has_member_files(bad_directory_path(error)))):
        refusal.args = (f"{refusal}. {REMEDIES}", *refusal.args[1:])
    return refusal


cdef list list_file_names(directory):
    try:
        return os.listdir(directory)
    except OSError:
        return []


cdef bint has_tenure_files(directory) except -1:
    for name in list_file_names(directory):
        if name in WORK_FOLDERS or name.startswith(("wal-", "snap-", "snapnew-")):
            return True
    return False


cdef bint has_member_files(directory) except -1:
    """Whether the directory contains a member's files. If not, the user must not be advised to empty it."""
    names = list_file_names(directory)
    if WORK_FOLDERS.intersection(names):
        return False    # a command was interrupted, and must be repeated
    for name in names:
        if name == "identity" or name.startswith("wal-"):
            return True
    return False


cdef object describe_writer_version(path):
    """Describe the version that last wrote to the directory, if it is recorded: see `engine/_directory/version_file.py`."""
    try:
        with open(os.path.join(os.path.dirname(path), "version"), encoding="utf-8", errors="replace") as text:
            version = text.read(100).strip()
    except OSError:
        return ""
    return f", {version}" if version else ""


def owner_of(path, number) -> str:
    """For a permission error, describe the owner of the path or of its nearest accessible ancestor."""
    if number not in (EACCES, EPERM):
        return ""
    path = os.path.abspath(path)
    while not os.path.exists(path):
        path = os.path.dirname(path)
    try:
        owner, user = os.stat(path).st_uid, os.geteuid()
    except OSError:
        return ""
    remedy = "check its permissions" if owner == user else f"run it as that user, or `chown -R {user}` the data directory"
    return f": {path} belongs to user {owner}, and this process runs as {user}: {remedy}"


cdef object directory_locked_error(pid, path):
    directory = os.path.dirname(path)
    if pid == os.getpid():
        message = f"this process has {directory} open already: reuse the open store or engine, or close it first"
    elif pid is None:
        message = f"another process is using {directory}"
    else:
        message = f"process {pid}{describe_process(pid)} is using {directory}: stop that process, or use another directory"
    return errors.DirectoryLocked(message, path=path, pid=pid)


cdef object describe_process(pid):
    """The name of a process in brackets, if the system reports it."""
    try:
        with open(f"/proc/{pid}/comm", encoding="utf-8", errors="replace") as name:
            return f" ({name.read().strip()})"
    except OSError:
        return ""


cdef object locking_pid(path):
    try:
        with open(path, "rb") as lock:
            return int(lock.read(20))
    except (OSError, ValueError):
        return None
