"""`Lifespans`: whether a server of uvicorn is starting or shutting down in this process. Any thread.

An application opens what its jobs need in its *lifespan*, which uvicorn begins before it serves and ends before the
process does. uvicorn announces neither. So its `Server` objects are found through frames and tasks, and only read.
"""

from __future__ import annotations

import asyncio
import math
import sys
import time
from typing import TYPE_CHECKING, Any

from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.hosts import is_spawning
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, main_stack, module_of, running_frames

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType

__all__ = ["lifespans"]

STARTING_S = 60.0  # the longest that a start counts, since a lifespan may wait for a run
EXITING_S = 2.0  # after its server has gone, a program that has not begun its exit goes on
SEARCH_S = 0.25  # between two searches, once a server is known or expected
REST_FACTOR = 50  # times the processor time of a walk through all tasks, of which there may be tens of thousands
SERVER = "uvicorn.server"
LIFESPAN = "uvicorn.lifespan"  # only a server that starts imports it
STARTUP = "uvicorn.lifespan.on.startup"  # waits until the application has started
LOOP_RUNNERS = ("asyncio.runners", "asyncio.base_events", "nest_asyncio")


def is_shutting_down(server: Any) -> bool:
    """At its limit on requests, a server leaves `should_exit` false. It stops listening before its lifespan ends."""
    if server.should_exit or getattr(server.server_state, "lame_duck", False):
        return True
    return not all(listener.is_serving() for listener in getattr(server, "servers", ()))


def owners_of(frames: list[FrameType], *modules: str) -> Iterator[Any]:
    """Yield `self` of those frames of `modules` that run a server or an event loop."""
    for frame in frames:
        if (
            frame.f_code.co_name in ("run", "run_until_complete", "run_forever", "serve")
            and module_of(frame) in modules
        ):
            yield frame.f_locals.get("self")


def awaiting_frames(frames: list[FrameType], besides: asyncio.AbstractEventLoop | None = None) -> list[FrameType]:
    """Return the frames of all suspended coroutines in the event loops that `frames` run, except the loop `besides`."""
    found = []
    loops = {getattr(owner, "_loop", owner) for owner in owners_of(frames, *LOOP_RUNNERS)}
    for loop in loops - {None, besides}:
        for task in asyncio.all_tasks(loop):
            awaited: Any = task.get_coro()
            while (frame := getattr(awaited, "cr_frame", None)) is not None:
                found.append(frame)
                awaited = awaited.cr_await
    return found


class Lifespans:
    """Get it from `lifespans()`. Each attribute is replaced as a whole, so a race costs only a second search."""

    def __init__(self) -> None:
        self._servers: set[Any] = set()
        self._searched_at = self._stopping_at = self._rests_until = -math.inf
        self._starting_until: float | None = None

    def is_starting(self) -> bool:
        """Whether a server has not finished its start, or is about to be made. That is true for a minute at most."""
        self._look()
        return now_s() < (self._starting_until or -math.inf)

    def is_in_startup(self) -> bool:
        """Whether a lifespan has begun and not yet completed its start. That leaves out the application's import."""
        if LIFESPAN not in sys.modules or ((known := self._servers) and all(one.started for one in known)):
            return False
        frames = running_frames()
        return is_called_by([*frames, *awaiting_frames(frames)], STARTUP)

    def is_stopping(self) -> bool:
        """Whether a server is shutting down, or has just done so."""
        return self.has_stopped_since(now_s() - EXITING_S)

    def has_stopped_since(self, instant: float) -> bool:
        """Whether a server was seen shutting down at or after `instant`."""
        self._look()
        return self._stopping_at >= instant

    def _look(self) -> None:
        known = self._servers
        if not (known or self._starting_until) or now_s() >= self._searched_at + SEARCH_S:
            self._search()
        if any(map(is_shutting_down, known | self._servers)):
            self._stopping_at = now_s()

    def _search(self) -> None:
        frames = running_frames() if SERVER in sys.modules else main_stack()
        servers = {one for one in self._servers if one.started and not is_shutting_down(one)}
        if SERVER in sys.modules:
            servers.update(owners_of(frames, SERVER))
            if LIFESPAN in sys.modules and (not servers or self._servers - servers):
                servers.update(self._search_tasks(frames))
            servers.discard(None)  # its frame has just ended
        is_expected = not servers and (is_called_by(frames, *KNOWN.preparing) or is_spawning(frames))
        if is_expected or not all(one.started for one in servers):
            self._starting_until = self._starting_until or now_s() + STARTING_S
        else:
            self._starting_until = None
        self._servers, self._searched_at = servers, now_s()

    def _search_tasks(self, frames: list[FrameType]) -> set[Any]:
        """Return the servers to which only a coroutine refers, as under gunicorn. During a rest, those known before."""
        if now_s() < self._rests_until:
            return self._servers
        began = time.thread_time()
        found = set(owners_of(awaiting_frames(frames, asyncio._get_running_loop()), SERVER))  # that is tenure's loop
        self._rests_until = now_s() + REST_FACTOR * (time.thread_time() - began)
        return found


lifespans = PerProcess(Lifespans).get
