"""`SharedDirectory`: where the processes of a machine find the holder of a member, or choose one.

The holder has the *claim*, an `flock` on the directory itself, from before it opens the member until after it has
closed it. Only the process with the claim touches `member.sock`. The data has a lock of its own, which also keeps out
processes that do not share. Each attached process has a read lock on the directory, by which a new one learns that
the member is about to be taken over.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import socket
import struct
from pathlib import Path

from tenure.coordinator.sharing.descriptors import Descriptor, private
from tenure.engine.roster import make_parents, sync_directory
from tenure.errors import StorageError

__all__ = ["SharedDirectory"]

SOCKET = "member.sock"
FILE_LOCK = struct.Struct("hhqqi4x")  # `struct flock`: type, whence, start, length, pid


class SharedDirectory:
    """A member's directory, held open.

    Attributes:
        path: its absolute path, without links.
        identity: its device and inode.
    """

    def __init__(self, path: str | os.PathLike[str], identity: tuple[int, int] | None = None) -> None:
        """Open it, or make it. A forked child passes the `identity` that its parent has found."""
        self.path = Path(os.path.realpath(path))
        try:
            if identity is None and not self.path.exists():
                make_parents(self.path)
                self.path.mkdir(0o700, exist_ok=True)
                sync_directory(self.path.parent)
            self._handle = open_directory(self.path, identity)
        except OSError as error:
            raise self.unusable(error) from error
        self.identity = identity_of(self._handle)
        self._socket = Path(f"/proc/self/fd/{self._handle.fileno()}/{SOCKET}")  # a socket's path ends at 108 bytes

    def reopened(self) -> SharedDirectory:
        """Return the same directory for a forked child, which has closed its parent's descriptor."""
        return SharedDirectory(self.path, self.identity)

    def unusable(self, error: OSError) -> StorageError:
        """Return the error to raise for a failed system call."""
        remedy = "; all processes that share it must run as its owner" if isinstance(error, PermissionError) else ""
        message = f"cannot share {self.path}: {error.strerror or error}{remedy}"
        return StorageError(message, path=str(self.path), errno=error.errno)

    def claim(self) -> Descriptor | None:
        """Take the claim, unless another process has it. It lasts until all copies of the result are closed."""
        claim = open_directory(self.path, self.identity)
        try:
            fcntl.flock(claim, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return None
        return claim

    def mark_attached(self, attached: bool) -> None:
        """Tell other processes whether this one would take the member over."""
        self._file_lock(fcntl.F_OFD_SETLK, fcntl.F_RDLCK if attached else fcntl.F_UNLCK)

    def has_attached(self) -> bool:
        """Whether another process would take the member over."""
        return self._file_lock(fcntl.F_OFD_GETLK, fcntl.F_WRLCK) != fcntl.F_UNLCK

    def _file_lock(self, command: int, kind: int) -> int:
        try:
            return int(FILE_LOCK.unpack(fcntl.fcntl(self._handle, command, FILE_LOCK.pack(kind, 0, 0, 0, 0)))[0])
        except OSError:  # this file system has no such locks, so any process may take over
            return fcntl.F_UNLCK

    def connect(self) -> socket.socket | None:
        """Connect to the holder; None if none accepts connections now."""
        connection = private(lambda: socket.socket(socket.AF_UNIX))
        connection.setblocking(False)
        try:
            connection.connect(str(self._socket))
        except OSError as error:
            connection.close()
            if isinstance(error, FileNotFoundError | ConnectionError | BlockingIOError):
                return None
            raise
        connection.setblocking(True)
        return connection

    def listen(self, listener: socket.socket) -> None:
        """Listen on the socket, replacing one that a killed holder has left."""
        self.remove_socket()
        listener.bind(str(self._socket))
        self._socket.chmod(0o600)
        listener.listen(socket.SOMAXCONN)

    def has_data(self) -> bool:
        """Whether its path still leads to the files of a member."""
        return (self.path / "identity").exists()

    def has_socket(self) -> bool:
        """Whether the socket's file exists. A cleaner of old files may have removed it."""
        return self._socket.is_socket()

    def remove_socket(self) -> None:
        """Remove the socket's file, if possible."""
        with contextlib.suppress(OSError):
            self._socket.unlink()


def open_directory(path: Path, identity: tuple[int, int] | None) -> Descriptor:
    opened = private(lambda: Descriptor(os.open(path, os.O_RDONLY | os.O_DIRECTORY)))
    if identity not in (None, identity_of(opened)):  # an open store must not continue with other data
        raise OSError(errno.ESTALE, "the directory was replaced while the store was open")
    return opened


def identity_of(directory: Descriptor) -> tuple[int, int]:
    found = os.fstat(directory.fileno())
    return found.st_dev, found.st_ino
