"""Lets the holder (the process that runs the member) release the locks of an attached process that dies.

Each process sends the holder a pidfd for itself and, in advance, a release request for each lock to free. Only the
pidfd proves that the process has died: a live process can close its connection or be suspended. Each request includes
the acquisition's random id, so a late request cannot release another owner's lock. If a request is lost, the lock
expires with its TTL. See rule 20 and hazards H54, H55 and H58 in docs/internals/design/0013-takeover.md.
"""

import contextlib
import os
import select
lazy import socket
lazy from collections.abc import Callable, Sequence

from tenure._process.threads import daemon_thread
from tenure._shared.descriptors import Descriptor, private
from tenure.errors import TenureError

# Advertised in the handshake. The holder of a store in PostgreSQL lacks it, and would misread release messages (H58).
RELEASE_ON_DEATH_FEATURE = "releases_on_death"
EXIT_TIMEOUT_S = 1.0  # a dying process closes its connections shortly before its pidfd reports the exit
SYS_PIDFD_OPEN = 434


def try_open_pidfd(pid: int) -> Descriptor | None:
    """Open a pidfd. Returns None if the process is gone, or if the kernel or a sandbox disallows pidfds."""
    try:
        return private(lambda: Descriptor(open_pidfd(pid)))
    except OSError, ImportError:
        return None


def open_pidfd(pid: int) -> int:
    """Call pidfd_open. Uses ctypes if Python was built with old kernel headers, as in conda."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    import ctypes

    number: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (SYS_PIDFD_OPEN, pid, 0)))
    if number < 0:
        raise OSError(ctypes.get_errno(), "pidfd_open failed")
    return number


def open_parent_pidfd() -> Descriptor | None:
    """Open a pidfd for the parent process. Rechecks the pid, which can be reused once the parent exits."""
    parent = os.getppid()
    pidfd = try_open_pidfd(parent)
    return pidfd if os.getppid() == parent else None


def wait_for_exit(pidfd: Descriptor, wait_s: float | None = 0) -> bool:
    """Wait up to `wait_s` seconds (forever if None), and return whether the process has fully exited."""
    events = select.poll()
    events.register(pidfd.fileno(), select.POLLIN)
    return any(event & select.POLLIN for _, event in events.poll(None if wait_s is None else wait_s * 1000))


class DeathWatch:
    """Detects the death of one attached process. Only the holder's thread for that process may use it."""

    def __init__(self) -> None:
        self._pidfd: Descriptor | None = None
        self._requests: set[bytes] = set()

    def note(self, message: tuple[bytes, bool], descriptors: Sequence[Descriptor]) -> None:
        """Handle a message from a `ReleaseSender`."""
        request, is_wanted = message
        self._pidfd = self._pidfd or next(iter(descriptors), None)
        (self._requests.add if is_wanted else self._requests.discard)(request)

    def await_message(self, connection: socket.socket) -> None:
        """Wait for a message. Raises `ConnectionError` if the process dies, even if a child keeps the socket open."""
        if self._pidfd is not None:
            events = select.poll()
            for source in (connection, self._pidfd):
                events.register(source.fileno(), select.POLLIN)
            if connection.fileno() not in dict(events.poll()):
                raise ConnectionError("the other process has exited")

    def follow(self, release: Callable[[bytes], None], is_closing: Callable[[], bool]) -> None:
        """After a disconnect, submit the release requests once the process dies, unless the holder closes first.

        Blocks for up to `EXIT_TIMEOUT_S` so that a dedicated holder does not exit too early, then keeps waiting in a
        thread.
        """
        if (pidfd := self._pidfd) is None or not self._requests or is_closing():
            return

        def is_over() -> bool:
            if not wait_for_exit(pidfd, EXIT_TIMEOUT_S):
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
                daemon_thread("tenure-death", wait).start()
