"""An engine under gevent: its threads stay threads of the system, and a greenlet that waits leaves the others running.

`gevent.monkey.patch_all()` makes greenlets of the threads of `threading`, which take turns in one thread of the system.
An engine's own threads wait inside compiled code, so as greenlets they would stop everybody for good. Here they are
started by what `_thread` was before the patch, and a call that waits for the host hands over to the hub: each hub has a
completion inbox with one readable descriptor, as an event loop of asyncio has. Reads that the lease covers never wait,
and go their usual way.

Whether the process is patched is asked when an engine is opened. eventlet is refused there, in a sentence.
"""

from __future__ import annotations

import itertools
import logging
import sys
import threading
import time
import weakref
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast

from tenure._host.python.completions import CompletionInbox
from tenure.engine.outcome import Code
from tenure.errors import InvalidArgument, Overloaded

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._host.python.group_core import GroupCore
    from tenure.engine.outcome import Outcome

__all__ = ["PatchedCore", "check_threads", "gevent_monkey", "new_thread", "suited"]

logger = logging.getLogger("tenure.engine")

READABLE = 1
Core = TypeVar("Core", bound="GroupCore")


class Thread(Protocol):
    """What an engine asks of a thread."""

    name: str

    @property
    def native_id(self) -> int | None: ...
    def start(self) -> None: ...
    def join(self, timeout: float | None = None) -> None: ...
    def is_alive(self) -> bool: ...


def gevent_monkey() -> Any:
    """The module that patched this process; None when it did not."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey is not None and monkey.is_anything_patched() else None


def new_thread(name: str, body: Callable[[], None]) -> Thread:
    """A thread of the system, still to be started, that nobody waits for at exit."""
    monkey = gevent_monkey()
    if monkey is None:
        return threading.Thread(target=body, name=name, daemon=True)
    return SystemThread(name, body, monkey.get_original("_thread", "start_new_thread"))


class SystemThread:
    """A thread made by the interpreter itself, where `threading` makes greenlets."""

    def __init__(self, name: str, body: Callable[[], None], begin: Callable[..., int]) -> None:
        self.name = name
        self.native_id: int | None = None
        self._body = body
        self._begin = begin
        self._began = False
        self._ended = threading.Event()  # gevent's, which other threads of the system may set

    def start(self) -> None:
        """As that of `threading.Thread`."""
        self._begin(self._run, ())
        self._began = True

    def _run(self) -> None:
        self.native_id = threading.get_native_id()
        try:
            self._body()
        except Exception:
            logger.exception("thread %s has ended by an error", self.name)
        finally:
            self._ended.set()

    def join(self, timeout: float | None = None) -> None:
        """As that of `threading.Thread`."""
        self._ended.wait(timeout)

    def is_alive(self) -> bool:
        """As that of `threading.Thread`."""
        return self._began and not self._ended.is_set()


def check_threads() -> None:
    """Pass where an engine can have threads.

    Raises:
        InvalidArgument: eventlet has replaced them.
    """
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise InvalidArgument(
            "eventlet has replaced the threads of this process, which tenure needs: use gevent, asyncio or threads"
        )


def suited(core: Core) -> Core:
    """`core`, or under gevent one whose waiting calls let other greenlets run."""
    # It has all that an engine asks for.
    return core if gevent_monkey() is None else cast("Core", PatchedCore(core))


class PatchedCore:
    """A core for greenlets: a caller that waits does so in the hub of its thread."""

    def __init__(self, core: GroupCore) -> None:
        self._core = core
        self._inboxes: weakref.WeakKeyDictionary[Any, HubInbox] = weakref.WeakKeyDictionary()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._core, name)

    def call(self, kind: int, data: bytes | None, argument: int, deadline_ns: int) -> Outcome | None:
        """As `GroupCore.call`."""
        from gevent import get_hub

        hub = get_hub()
        inbox = self._inboxes.get(hub)
        if inbox is None:
            inbox = self._inboxes[hub] = HubInbox(hub)
        return inbox.call(self._core, kind, data, argument, deadline_ns)

    def read(self, limit_ns: int) -> int:
        """As `GroupCore.read`: in vain, and nothing spent, so that `call` is asked."""
        return 0


class HubInbox:
    """The completions of one hub, and the greenlets that wait for them. Greenlets of that hub alone call anything here.

    The hub watches the descriptor only while somebody waits, so that nothing is left to end with the engine.
    """

    def __init__(self, hub: Any) -> None:
        self._inbox = CompletionInbox()
        self._watcher = hub.loop.io(self._inbox.fileno(), READABLE)
        self._pending: dict[int, Any] = {}
        self._tags = itertools.count(1)

    def call(self, core: GroupCore, kind: int, data: bytes | None, argument: int, deadline_ns: int) -> Outcome | None:
        """As `GroupCore.call`."""
        from gevent.event import AsyncResult

        if len(self._pending) >= self._inbox.capacity:
            raise Overloaded("too many calls of this hub are under way", limit="inbox")
        tag = next(self._tags)
        result = self._pending[tag] = AsyncResult()
        if len(self._pending) == 1:
            self._watcher.start(self._drain)
        try:
            claim = core.post(kind, data, argument, self._inbox, tag)
        except BaseException:
            self._forget(tag)
            raise
        # Given up or not, the entry stays until the completion comes: that is what bounds the inbox.
        left_s = None if deadline_ns < 0 else max(0.0, (deadline_ns - time.monotonic_ns()) / 1e9)
        outcome: Outcome | None = None
        try:
            outcome = result.wait(timeout=left_s)
        finally:  # also for a greenlet that is killed
            never_begun = outcome is None and claim.give_up()
        return (Code.GIVEN_UP, 0, 0, 0, None) if never_begun else outcome

    def _drain(self) -> None:
        finished: list[tuple[int, Outcome]] = []
        self._inbox.drain(finished)
        for tag, outcome in finished:
            self._pending[tag].set(outcome)
            self._forget(tag)

    def _forget(self, tag: int) -> None:
        del self._pending[tag]
        if not self._pending:
            self._watcher.stop()
