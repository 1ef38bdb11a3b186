"""Descriptors that a forked child closes at once (rule A3).

Processes learn of each other's end from sockets that close and locks that are released. A copy in a child would hide
that end. So a descriptor is opened and registered in one step, which no fork interrupts.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from typing import TYPE_CHECKING, Protocol, TypeVar
from weakref import WeakSet

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = [
    "Descriptor",
    "close_inherited",
    "fill_standard_streams",
    "hang_up",
    "private",
    "private_descriptors",
    "private_pair",
]


class Closable(Protocol):
    def close(self) -> None: ...


C = TypeVar("C", bound=Closable)

opened: WeakSet[Closable] = WeakSet()
opening = threading.RLock()


class Descriptor:
    """Owns a file descriptor."""

    def __init__(self, number: int) -> None:
        self._numbers = [number]

    def fileno(self) -> int:
        """Return its number; -1 once it is closed."""
        return next(iter(self._numbers), -1)

    def close(self, _close: Callable[[int], None] = os.close) -> None:
        """Close it. May be repeated, even while the interpreter exits."""
        if self._numbers:
            _close(self._numbers.pop())

    __del__ = close


def private(make: Callable[[], C]) -> C:
    """Return what `make` opens, which must not block."""
    with opening:
        made = make()
        opened.add(made)
        return made


def private_descriptors(make: Callable[[], Iterable[int]]) -> list[Descriptor]:
    """Own the descriptors that `make` opens."""
    with opening:
        made = [Descriptor(number) for number in make()]
        opened.update(made)
        return made


def private_pair(kind: int = socket.SOCK_STREAM) -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets."""
    with opening:
        pair = socket.socketpair(socket.AF_UNIX, kind)
        opened.update(pair)
    for one in pair:
        one.settimeout(None)  # whatever `socket.setdefaulttimeout` says
    return pair


def hang_up(connection: socket.socket, how: int = socket.SHUT_RDWR) -> None:
    """End a connection and wake the threads that wait on it. Its descriptor stays open, so any thread may call this."""
    with contextlib.suppress(OSError):
        connection.shutdown(how)


def fill_standard_streams() -> None:
    """Open /dev/null in place of closed standard streams, so that stray output cannot reach a socket or the log."""
    while (number := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(number, True)
    os.close(number)


def close_inherited() -> None:
    """Close a child's copies, which does not affect the parent."""
    global opening
    opening = threading.RLock()
    for one in list(opened):
        with contextlib.suppress(OSError):
            one.close()
    opened.clear()


def before_fork() -> None:
    opening.acquire()


def after_fork() -> None:
    opening.release()


os.register_at_fork(before=before_fork, after_in_parent=after_fork, after_in_child=close_inherited)
