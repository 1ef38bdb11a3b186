"""Detects whether a uvicorn server is starting or shutting down in this process. Thread-safe.

An ASGI application sets up the resources that its jobs need in its *lifespan* handler, and tears them down at shutdown.
uvicorn offers no hook for either event, so we find its `Server` objects by searching stack frames and asyncio tasks,
and read their state.
"""

import asyncio
import math
import sys
import time
from typing import Any
lazy from collections.abc import Iterator
lazy from types import FrameType

from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.server_detection import is_spawning
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, main_stack, module_of, running_frames

STARTUP_WAIT_S = 60.0  # stop waiting for startup after this long, since a lifespan may itself wait for a job
EXIT_WAIT_S = 2.0  # if the program is not exiting this long after its server stops, assume that it will keep running
SEARCH_INTERVAL_S = 0.25  # how often to search for servers, once one has been found or is expected
# Scanning tens of thousands of tasks is slow, so the pause after a scan is this many times the scan's CPU time.
SCAN_PAUSE_FACTOR = 50
SERVER_MODULE = "uvicorn.server"
LIFESPAN_MODULE = "uvicorn.lifespan"  # imported only when a server starts
STARTUP_FUNCTION = "uvicorn.lifespan.on.startup"  # waits until the application has started
LOOP_RUNNERS = ("asyncio.runners", "asyncio.base_events", "nest_asyncio")


def is_shutting_down(server: Any) -> bool:
    """Whether `server` is stopping. At its request limit, a server stops listening without setting `should_exit`."""
    if server.should_exit or getattr(server.server_state, "lame_duck", False):
        return True
    return not all(listener.is_serving() for listener in getattr(server, "servers", ()))


def frame_owners(frames: list[FrameType], *modules: str) -> Iterator[Any]:
    """Yield `self` from each frame in `modules` that runs a server or an event loop."""
    for frame in frames:
        if (
            frame.f_code.co_name in ("run", "run_until_complete", "run_forever", "serve")
            and module_of(frame) in modules
        ):
            yield frame.f_locals.get("self")


def awaiting_frames(frames: list[FrameType], besides: asyncio.AbstractEventLoop | None = None) -> list[FrameType]:
    """Return the coroutine frames of the event loops running in `frames`, skipping the loop passed as `besides`."""
    suspended = []
    loops = {getattr(owner, "_loop", owner) for owner in frame_owners(frames, *LOOP_RUNNERS)}
    for loop in loops - {None, besides}:
        for task in asyncio.all_tasks(loop):
            awaited: Any = task.get_coro()
            while (frame := getattr(awaited, "cr_frame", None)) is not None:
                suspended.append(frame)
                awaited = awaited.cr_await
    return suspended


class Lifespans:
    """Tracks this process's uvicorn servers. No lock is needed, since a race only causes an extra search."""

    def __init__(self) -> None:
        self._servers: set[Any] = set()
        self._searched_at = self._stopping_at = self._next_task_search_at = -math.inf
        self._starting_until: float | None = None

    def is_starting(self) -> bool:
        """Whether a server is starting or about to be created. Stays true for at most a minute."""
        self._refresh()
        return now_s() < (self._starting_until or -math.inf)

    def is_in_startup(self) -> bool:
        """Whether an ASGI lifespan handler is running its startup code. Importing the application does not count."""
        if LIFESPAN_MODULE not in sys.modules or ((known := self._servers) and all(server.started for server in known)):
            return False
        frames = running_frames()
        return is_called_by([*frames, *awaiting_frames(frames)], STARTUP_FUNCTION)

    def is_stopping(self) -> bool:
        """Whether a server is shutting down, or has just done so."""
        return self.has_stopped_since(now_s() - EXIT_WAIT_S)

    def has_stopped_since(self, instant: float) -> bool:
        """Whether a server was seen shutting down at or after `instant`."""
        self._refresh()
        return self._stopping_at >= instant

    def _refresh(self) -> None:
        known = self._servers
        if not (known or self._starting_until) or now_s() >= self._searched_at + SEARCH_INTERVAL_S:
            self._search()
        if any(map(is_shutting_down, known | self._servers)):
            self._stopping_at = now_s()

    def _search(self) -> None:
        frames = running_frames() if SERVER_MODULE in sys.modules else main_stack()
        servers = {server for server in self._servers if server.started and not is_shutting_down(server)}
        if SERVER_MODULE in sys.modules:
            servers.update(frame_owners(frames, SERVER_MODULE))
            if LIFESPAN_MODULE in sys.modules and (not servers or self._servers - servers):
                servers.update(self._search_tasks(frames))
            servers.discard(None)  # a frame that has just returned has no `self`
        is_expected = not servers and (is_called_by(frames, *KNOWN.preparing) or is_spawning(frames))
        if is_expected or not all(server.started for server in servers):
            self._starting_until = self._starting_until or now_s() + STARTUP_WAIT_S
        else:
            self._starting_until = None
        self._servers, self._searched_at = servers, now_s()

    def _search_tasks(self, frames: list[FrameType]) -> set[Any]:
        """Search asyncio tasks for servers, which is needed under gunicorn. If throttled, return the known servers."""
        if now_s() < self._next_task_search_at:
            return self._servers
        began = time.thread_time()
        # Skip tenure's own loop.
        servers = set(frame_owners(awaiting_frames(frames, asyncio._get_running_loop()), SERVER_MODULE))
        self._next_task_search_at = now_s() + SCAN_PAUSE_FACTOR * (time.thread_time() - began)
        return servers


lifespans = PerProcess(Lifespans).get
