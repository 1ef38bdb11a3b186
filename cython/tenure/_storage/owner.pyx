"""Keeps the owner of a data directory when root writes there, as with `sudo` or `docker exec`.

Files have mode 0600, so a single one of root's would lock the service out. The owner of a member's directory is that of its
file `identity`, since a volume may belong to another user than the service that writes into it. In a directory without a
member, it is the directory's own.

Any thread.
"""

from libc.stdio cimport snprintf
from libc.string cimport strrchr
from posix.stat cimport S_ISDIR, S_ISLNK, S_ISREG, S_ISVTX, S_IWOTH, lstat, stat, struct_stat
from posix.unistd cimport geteuid, lchown

import os

cdef enum:
    PATH_MAX_BYTES = 4096


cdef bint stat_beside(const char* path, const char* name, struct_stat* found) noexcept nogil:
    """Look up `name` in the directory that contains `path`."""
    cdef char beside[PATH_MAX_BYTES]
    cdef const char* slash = strrchr(path, c"/")
    cdef int length = 0 if slash == NULL else <int>(slash - path) + 1
    return snprintf(beside, sizeof(beside), b"%.*s%s", length, path, name) < PATH_MAX_BYTES and stat(beside, found) == 0


cdef bint find_owner(const char* path, struct_stat* owner) noexcept nogil:
    cdef struct_stat file
    if not stat_beside(path, b".", owner) or owner.st_mode & S_ISVTX:       # as in /tmp, any user could claim to be the owner
        return False
    if not stat_beside(path, b"identity", &file) or not S_ISREG(file.st_mode):
        return not owner.st_mode & S_IWOTH
    owner[0] = file
    return True


cdef void pass_to_owner(const char* path) noexcept nogil:
    """Call it for each file or directory that was just made. It does nothing unless this process runs as root."""
    cdef struct_stat owner, made
    if geteuid() != 0 or not find_owner(path, &owner) or owner.st_uid == 0 or lstat(path, &made) != 0:
        return
    # A link could lead to a file elsewhere, which must remain root's.
    if made.st_uid == 0 and not S_ISLNK(made.st_mode) and (S_ISDIR(made.st_mode) or made.st_nlink == 1):
        lchown(path, owner.st_uid, owner.st_gid)        # where root may not do this, the service's error names the file


def keep_owner(path) -> None:
    """If this process runs as root, give a file or directory that it has just made to the owner of the directory above."""
    cdef bytes name = os.fsencode(path)
    pass_to_owner(name)
