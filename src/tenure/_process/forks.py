"""Per-process state, which a forked child must recreate rather than inherit.

A fork can happen at any time, and copies everything: connections, request counters, locks held by other threads, and
thread pools without their threads. uWSGI and C extensions fork without running Python's fork hooks, so forks are
detected with a memory page that the kernel zeroes in the child, or else by comparing process ids. The hooks only make
detection happen sooner. This module is thread-safe, and needs no compiled code.

uWSGI's master also forks without holding the GIL. If another thread has the GIL at that moment, the worker hangs. In
the master, tenure must therefore leave no thread running after a call returns; see `is_uwsgi_master`.
"""

import contextlib
import mmap
import os
import sys
from typing import Any, Protocol
from weakref import WeakKeyDictionary
lazy from collections.abc import Callable

from tenure._process.mutex import new_mutex
from tenure._process.signals import is_from_signal_handler, under_lock

MADV_WIPEONFORK = 18  # Linux 4.14; `mmap` has no constant for it


class Mark(Protocol):
    """`mark[0]` is true only in the process that created the mark. On Linux, reading it runs no Python code."""

    def __getitem__(self, index: int, /) -> int: ...


class OwnsDescriptor(Protocol):
    """An object that owns a file descriptor, such as a socket."""

    def fileno(self) -> int: ...
    def detach(self) -> int: ...


UNSET_MARK: Mark = b"\0"


class PidMark:
    """A `Mark` that compares process ids, for systems without `MADV_WIPEONFORK`."""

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
                page.madvise(-1)  # must fail; an emulator that accepts this invalid flag also ignores MADV_WIPEONFORK
            except OSError:
                page[0] = 1
                return memoryview(page)
    return PidMark()


def file_identity(number: int) -> tuple[int, int] | None:
    try:
        status = os.fstat(number)
    except OSError as error:
        if is_from_signal_handler(error):
            raise
        return None
    return status.st_dev, status.st_ino


def close_inherited(owner: OwnsDescriptor, is_intact: bool) -> None:
    descriptor = owner.detach()  # `detach` takes no lock, and sends nothing
    if descriptor >= 0 and is_intact:
        os.close(descriptor)


class Process:
    """Identifies one process. Its parent and its children have different instances.

    Attributes:
        here: `here[0]` is true only when read in this process.
        creation_lock: held while a `PerProcess` creates its value.
    """

    def __init__(self) -> None:
        self.here = new_mark()
        self.creation_lock = new_mutex()
        self._owners: WeakKeyDictionary[Any, tuple[int, object, Callable[[Any, bool], None]]] = WeakKeyDictionary()
        self._next: dict[None, Process] = {}

    def close_in_children(self, owner: OwnsDescriptor) -> None:
        """Have each child close its copy of a descriptor as soon as it notices the fork."""
        self.let_go_in_children(owner, owner.fileno(), close_inherited)

    def let_go_in_children[T](self, owner: T, number: int, let_go: Callable[[T, bool], None]) -> None:
        """Have each forked child call `let_go(owner, is_intact)`, if `owner` still exists.

        `is_intact` says whether the descriptor `number` still refers to the same file. A child may close descriptors
        and reuse their numbers before it notices the fork, for example while daemonizing.
        """
        if hasattr(os, "fork"):
            self._owners[owner] = (number, file_identity(number), let_go)

    def _child(self) -> Process:
        """Return the single `Process` for a forked child. Lock-free, since the child could inherit a held lock."""
        child = self._next.setdefault(None, candidate := Process())
        if child is candidate:
            for reference in self._owners.keyrefs():
                if (owner := reference()) is not None:
                    number, file, let_go = self._owners.pop(owner)
                    with contextlib.suppress(OSError):
                        let_go(owner, file is not None and file == file_identity(number))
        return child


latest = Process()  # this process, or an ancestor if the fork has not been noticed yet
postponed: list[Callable[[], object]] = []  # calls that uWSGI's master has deferred to its workers


def detect_fork() -> Process:
    global latest
    process = latest
    while not process.here[0]:
        latest = process = process._child()
    return process


def this_process() -> Process:
    """Return the `Process` for the current process."""
    process = detect_fork()
    if postponed and sys.modules["uwsgi"].worker_id():
        start_postponed()
    return process


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=this_process, after_in_child=detect_fork)


class PerProcess[T]:
    """A value that each process creates on first use. Thread-safe."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made: tuple[Mark, T] | None = None

    def get(self) -> T:
        """Return this process's value."""
        entry = self._made
        if entry is None or not entry[0][0] or postponed:
            entry = under_lock(this_process().creation_lock, self._make_once)
        return entry[1]

    def _make_once(self) -> tuple[Mark, T]:
        entry = self._made
        if entry is None or not entry[0][0]:
            fresh = (detect_fork().here, self._make())
            entry = self._made  # a signal handler may have created and used a value in the meantime
            if entry is None or not entry[0][0]:
                self._made = entry = fresh
        return entry

    def get_if_created(self) -> T | None:
        """Return this process's value, or None if it has not been created yet."""
        entry = self._made
        return entry[1] if entry is not None and entry[0][0] else None


# ---------------------------------------------------------------------------------------------------------------- uWSGI


def is_uwsgi_master() -> bool:
    """Whether uWSGI may fork workers from this process. Without `--master`, this process later becomes worker 1."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid"):
        return False
    return uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())  # uWSGI's mules and spoolers also have id 0


def is_dedicated_uwsgi_master() -> bool:
    """Whether this process is uWSGI's master and will never become a worker."""
    return is_uwsgi_master() and sys.modules["uwsgi"].masterpid() != 0


def call_in_uwsgi_workers(start: Callable[[], object]) -> None:
    """Have each uWSGI worker call `start` at startup. Must be called in the master.

    If the program later replaces the post-fork hook, as importing `uwsgidecorators` does, `start` runs when the worker
    first calls tenure.
    """
    if start not in postponed:
        postponed.append(start)
    chain_uwsgi_hook()


def start_postponed() -> None:
    starts = []
    with contextlib.suppress(IndexError):  # empty the list first, since each function calls `this_process`
        while True:
            starts.append(postponed.pop(0))
    for start in starts:
        start()


class UwsgiHook:
    """A post-fork hook that detects the fork before the worker serves requests, then calls the program's own hook."""

    def __init__(self, former: Callable[[], object] | None) -> None:
        self._previous_hook = former

    def __call__(self) -> None:
        detect_fork()
        try:
            if self._previous_hook is not None:
                self._previous_hook()
        finally:
            this_process()  # last, so that scheduled functions start after the program has set up the worker


def chain_uwsgi_hook() -> None:
    uwsgi: Any = sys.modules["uwsgi"]
    former = getattr(uwsgi, "post_fork_hook", None)
    if not isinstance(former, UwsgiHook):
        uwsgi.post_fork_hook = UwsgiHook(former)


if is_uwsgi_master():
    chain_uwsgi_hook()
