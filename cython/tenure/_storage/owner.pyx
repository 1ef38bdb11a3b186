"""Keeps the owner of a data directory when root writes there, as with `sudo` or `docker exec`.

Files have mode 0600, so a single root-owned file would lock the service out. The owner is taken from the `identity` file,
because the volume itself may belong to a different user than the service. If there is no such file, the directory's owner is
used.

Thread-safe.
"""

from libc.stdio cimport snprintf
from libc.string cimport strrchr
from posix.stat cimport S_ISDIR, S_ISLNK, S_ISREG, S_ISVTX, S_IWOTH, lstat, stat, struct_stat
from posix.unistd cimport geteuid, lchown

import os

cdef enum:
    PATH_MAX_BYTES = 4096


cdef bint stat_sibling(const char* path, const char* name, struct_stat* found) noexcept nogil:
    """Look up `name` in the directory that contains `path`."""
    cdef char beside[PATH_MAX_BYTES]
    cdef const char* slash = strrchr(path, c"/")
    cdef int length = 0 if slash == NULL else <int>(slash - path) + 1
    return snprintf(beside, sizeof(beside), b"%.*s%s", length, path, name) < PATH_MAX_BYTES and stat(beside, found) == 0


cdef bint find_owner(const char* path, struct_stat* owner) noexcept nogil:
    cdef struct_stat file
    if not stat_sibling(path, b".", owner) or owner.st_mode & S_ISVTX:      # as in /tmp, any user could claim to be the owner
        return False
    if not stat_sibling(path, b"identity", &file) or not S_ISREG(file.st_mode):
        return not owner.st_mode & S_IWOTH
    owner[0] = file
    return True


cdef void chown_to_owner(const char* path) noexcept nogil:
    """When running as root, chown a newly created file or directory to the data directory's owner."""
    cdef struct_stat owner, made
    if geteuid() != 0 or not find_owner(path, &owner) or owner.st_uid == 0 or lstat(path, &made) != 0:
        return
    # Skip links: their target could be an unrelated file that must stay owned by root.
    if made.st_uid == 0 and not S_ISLNK(made.st_mode) and (S_ISDIR(made.st_mode) or made.st_nlink == 1):
        lchown(path, owner.st_uid, owner.st_gid)        # if this fails, the service later reports which file it cannot open


def keep_owner(path) -> None:
    """When running as root, chown a newly created file or directory to the owner of the directory that contains it."""
    cdef bytes name = os.fsencode(path)
    chown_to_owner(name)
