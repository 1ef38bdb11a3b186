"""Release on death (rule 20): the holder gives back the locks of an attached process that has ended.

The process sends a pidfd of itself, and for each such lock the request that releases it. Only the pidfd proves a death:
a closed connection does not, and a stopped process is alive (H54). A request names its acquisition's random number, so
a late one frees no other holder's lock (H55). Whatever gets lost here leaves the lock to its TTL.
"""

from __future__ import annotations

import contextlib
import os
import select
import threading
from typing import TYPE_CHECKING

from tenure._shared.descriptors import Descriptor, private
from tenure.errors import TenureError

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

__all__ = ["FEATURE", "DeathWatch", "has_ended", "pidfd_of", "pidfd_of_parent"]

FEATURE = "releases_on_death"  # in the handshake; an older holder would take these messages for arguments (H58)
EXIT_S = 1.0  # a dying process closes its connections shortly before its pidfd shows its end
SYS_PIDFD_OPEN = 434


def pidfd_of(pid: int) -> Descriptor | None:
    """Return a pidfd; None if the process has gone, or the kernel or a sandbox has none."""
    try:
        return private(lambda: Descriptor(open_pidfd(pid)))
    except (OSError, ImportError):
        return None


def open_pidfd(pid: int) -> int:
    """A Python that was built with old kernel headers, as conda's is, lacks `os.pidfd_open` on every kernel."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    import ctypes

    number: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (SYS_PIDFD_OPEN, pid, 0)))
    if number < 0:
        raise OSError(ctypes.get_errno(), "pidfd_open has failed")
    return number


def pidfd_of_parent() -> Descriptor | None:
    """Like `pidfd_of`. The parent's id may be reused after its end, so it is checked again."""
    parent = os.getppid()
    pidfd = pidfd_of(parent)
    return pidfd if os.getppid() == parent else None


def has_ended(pidfd: Descriptor, wait_s: float | None = 0) -> bool:
    """Whether all threads of a process have ended, now or within `wait_s`. None waits without limit."""
    events = select.poll()
    events.register(pidfd.fileno(), select.POLLIN)
    return any(event & select.POLLIN for _, event in events.poll(None if wait_s is None else wait_s * 1000))


class DeathWatch:
    """The holder's side, for the thread that serves one process."""

    def __init__(self) -> None:
        self._pidfd: Descriptor | None = None
        self._requests: set[bytes] = set()

    def note(self, message: tuple[bytes, bool], descriptors: Sequence[Descriptor]) -> None:
        """Take a message of `ReleaseSender`."""
        request, is_wanted = message
        self._pidfd = self._pidfd or next(iter(descriptors), None)
        (self._requests.add if is_wanted else self._requests.discard)(request)

    def await_message(self, connection: socket.socket) -> None:
        """Raise `ConnectionError` if the process ends instead. Its forked child may keep the connection open."""
        if self._pidfd is not None:
            events = select.poll()
            for one in (connection, self._pidfd):
                events.register(one.fileno(), select.POLLIN)
            if connection.fileno() not in dict(events.poll()):
                raise ConnectionError("the other process has ended")

    def follow(self, release: Callable[[bytes], None], is_closing: Callable[[], bool]) -> None:
        """The connection has ended: submit the requests when the process does, unless the holder closes first.

        It waits for a process that is dying now, since a keeper may end with this connection.
        """
        if (pidfd := self._pidfd) is None or not self._requests or is_closing():
            return

        def is_over() -> bool:
            if not has_ended(pidfd, EXIT_S):
                return is_closing()
            with contextlib.suppress(TenureError):
                for request in self._requests:
                    release(request)
            return True

        def wait() -> None:
            while not is_over():
                pass

        if not is_over():
            with contextlib.suppress(RuntimeError):  # no thread can be started
                threading.Thread(target=wait, name="tenure-death", daemon=True).start()
