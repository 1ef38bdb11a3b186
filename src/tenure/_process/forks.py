"""Per-process state, which a forked child must create again instead of using its parent's copy.

A fork copies everything, at any instant: connections, the numbers of requests, locks that a thread of the parent holds,
pools whose threads are not there. uWSGI and C extensions fork without running Python's fork hooks. So the kernel tells
a child from its parent: by a page that it zeroes in the child, or else by the process id. Hooks only make a child
notice sooner. Any thread; this module needs no compiled code.

uWSGI's master also forks without the GIL. If one of its other threads has the GIL then, the worker never runs. So no
thread of ours may outlast a call there: see `is_uwsgi_master`.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import sys
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar
from weakref import WeakKeyDictionary

from tenure._process.mutex import new_mutex
from tenure._process.signals import is_from_signal_handler, under_lock

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = [
    "NOWHERE",
    "Mark",
    "OwnsDescriptor",
    "PerProcess",
    "Process",
    "in_uwsgi_workers",
    "is_uwsgi_master",
    "stays_uwsgi_master",
    "this_process",
]

T = TypeVar("T")

MADV_WIPEONFORK = 18  # Linux 4.14; `mmap` has no name for it


class Mark(Protocol):
    """`mark[0]` is true only in the process that made the mark. On Linux, reading it runs no Python code."""

    def __getitem__(self, index: int, /) -> int: ...


class OwnsDescriptor(Protocol):
    """A socket, or something like it."""

    def fileno(self) -> int: ...
    def detach(self) -> int: ...


NOWHERE: Mark = b"\0"


class PidMark:
    """The mark for systems that cannot wipe a page."""

    def __init__(self) -> None:
        self._pid = os.getpid()

    def __getitem__(self, index: int, /) -> int:
        return os.getpid() == self._pid


def new_mark() -> Mark:
    if sys.platform == "linux":
        with contextlib.suppress(OSError, AttributeError):
            page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
            page.madvise(MADV_WIPEONFORK)
            try:
                page.madvise(-1)  # an emulator that accepts this advice ignores the other one, too
            except OSError:
                page[0] = 1
                return memoryview(page)
    return PidMark()


def file_behind(number: int) -> tuple[int, int] | None:
    try:
        found = os.fstat(number)
    except OSError as error:
        if is_from_signal_handler(error):
            raise
        return None
    return found.st_dev, found.st_ino


def close_copy(owner: OwnsDescriptor, is_intact: bool) -> None:
    number = owner.detach()  # it takes no lock, and sends nothing
    if number >= 0 and is_intact:
        os.close(number)


class Process:
    """Identifies one process. Its parent and its children have different instances.

    Attributes:
        here: `here[0]` says whether the code runs in this process.
        making: held while a `PerProcess` makes its value.
    """

    def __init__(self) -> None:
        self.here = new_mark()
        self.making = new_mutex()
        self._owners: WeakKeyDictionary[Any, tuple[int, object, Callable[[Any, bool], None]]] = WeakKeyDictionary()
        self._next: dict[None, Process] = {}

    def close_in_children(self, owner: OwnsDescriptor) -> None:
        """Have each child close its copy of a descriptor as soon as it notices the fork."""
        self.let_go_in_children(owner, owner.fileno(), close_copy)

    def let_go_in_children(self, owner: T, number: int, let_go: Callable[[T, bool], None]) -> None:
        """Have each child call `let_go(owner, is_intact)`, if `owner` still exists.

        A child that notices the fork late may have closed all descriptors and opened others, as a daemon does.
        `is_intact` says whether the descriptor `number` is still the same file.
        """
        if hasattr(os, "fork"):
            self._owners[owner] = (number, file_behind(number), let_go)

    def _child(self) -> Process:
        """Return the process that follows this one. All threads get the same, without a lock that a fork could copy."""
        child = self._next.setdefault(None, made := Process())
        if child is made:
            for reference in self._owners.keyrefs():
                if (owner := reference()) is not None:
                    number, file, let_go = self._owners.pop(owner)
                    with contextlib.suppress(OSError):
                        let_go(owner, file is not None and file == file_behind(number))
        return child


latest = Process()  # this process, or an ancestor if the fork has not been noticed yet
postponed: list[Callable[[], object]] = []  # by uWSGI's master, for its workers


def notice_fork() -> Process:
    global latest
    process = latest
    while not process.here[0]:
        latest = process = process._child()
    return process


def this_process() -> Process:
    """The process that this code runs in."""
    process = notice_fork()
    if postponed and sys.modules["uwsgi"].worker_id():
        start_postponed()
    return process


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=this_process, after_in_child=notice_fork)


class PerProcess(Generic[T]):
    """A value that each process creates on first use. Any thread."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made: tuple[Mark, T] | None = None

    def get(self) -> T:
        """Return this process's value."""
        made = self._made
        if made is None or not made[0][0] or postponed:
            made = under_lock(this_process().making, self._make_once)
        return made[1]

    def _make_once(self) -> tuple[Mark, T]:
        made = self._made
        if made is None or not made[0][0]:
            fresh = (notice_fork().here, self._make())
            made = self._made  # a signal handler may have made one meanwhile, and used it
            if made is None or not made[0][0]:
                self._made = made = fresh
        return made

    def if_made(self) -> T | None:
        """Return this process's value, or None if it has not needed one yet."""
        made = self._made
        return made[1] if made is not None and made[0][0] else None


# ---------------------------------------------------------------------------------------------------------------- uWSGI


def is_uwsgi_master() -> bool:
    """Whether uWSGI may fork its workers from this process. Without `--master`, it later becomes the first worker."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid"):
        return False
    return uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())  # mules and spoolers have the id 0, too


def stays_uwsgi_master() -> bool:
    """Whether this process is uWSGI's master, and never becomes a worker."""
    return is_uwsgi_master() and sys.modules["uwsgi"].masterpid() != 0


def in_uwsgi_workers(start: Callable[[], object]) -> None:
    """In uWSGI's master: have each worker call `start` when it begins.

    The program may still replace the hook, as importing `uwsgidecorators` does. Then the worker's first call does it.
    """
    if start not in postponed:
        postponed.append(start)
    chain_uwsgi_hook()


def start_postponed() -> None:
    starts = []
    with contextlib.suppress(IndexError):  # all are taken first, since each of them calls `this_process`
        while True:
            starts.append(postponed.pop(0))
    for start in starts:
        start()


class UwsgiHook:
    """Lets a worker notice the fork before it serves, and then calls the hook that the program had set."""

    def __init__(self, former: Callable[[], object] | None) -> None:
        self._former = former

    def __call__(self) -> None:
        notice_fork()
        try:
            if self._former is not None:
                self._former()
        finally:
            this_process()  # afterwards, so that scheduled functions find the worker as the program has prepared it


def chain_uwsgi_hook() -> None:
    uwsgi: Any = sys.modules["uwsgi"]
    former = getattr(uwsgi, "post_fork_hook", None)
    if not isinstance(former, UwsgiHook):
        uwsgi.post_fork_hook = UwsgiHook(former)


if is_uwsgi_master():
    chain_uwsgi_hook()
