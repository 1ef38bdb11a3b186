"""`Alarm`: watchers in a member's own process.

A watcher reads the journal of what the member has applied. One thread per store wakes the blocked watchers, and runs
only while there are any.
"""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING

from tenure._store.watching import Forgotten, Watcher, await_change
from tenure.coordinator.watching import Change
from tenure.engine.protocol import State
from tenure.errors import Closed, Compacted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from tenure._store.machine import KeyValueMachine
    from tenure.coordinator.dispatcher import Dispatcher

__all__ = ["Alarm"]

LOOK_S = 0.2  # between two checks whether the member has ended
PAGE = 1000


class Alarm:
    """Wakes callers that wait for a store to change. Any thread."""

    def __init__(self, coordinator: Dispatcher, machine: KeyValueMachine) -> None:
        self._coordinator = coordinator
        self._machine = machine
        self._lock = threading.Lock()
        self._waiting: set[Callable[[], object]] = set()
        self._thread: threading.Thread | None = None

    def changes(self, watcher: Watcher) -> Iterator[Change]:
        """What `watcher` sees, for ever."""
        bell = threading.Event()
        self._add(bell.set)
        try:
            while True:
                bell.clear()
                found = self._take(watcher)
                yield from found
                if not found:
                    bell.wait()
        finally:
            self._remove(bell.set)

    async def changes_for_asyncio(self, watcher: Watcher) -> AsyncIterator[Change]:
        """The same."""
        loop, bell = asyncio.get_running_loop(), asyncio.Event()

        def ring() -> None:
            loop.call_soon_threadsafe(bell.set)

        self._add(ring)
        try:
            while True:
                bell.clear()
                found = self._take(watcher)
                for one in found:
                    yield one
                if found:
                    await asyncio.sleep(0)
                else:
                    await bell.wait()
        finally:
            self._remove(ring)

    def _take(self, watcher: Watcher) -> list[Change]:
        self._coordinator.check()
        if self._coordinator.engine.state in {State.CLOSED, State.FAILED}:
            raise Closed("the member has stopped: continue on another one, after the last change that you have seen")
        try:
            return [Change(key, value, version, number) for version, number, key, value in watcher.take(PAGE)]
        except Forgotten:
            raise Compacted(
                "the changes since then are no longer kept: take a snapshot, and watch from its version"
            ) from None

    def _add(self, ring: Callable[[], object]) -> None:
        with self._lock:
            self._waiting.add(ring)
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="tenure-watch", daemon=True)
                self._thread.start()

    def _remove(self, ring: Callable[[], object]) -> None:
        with self._lock:
            self._waiting.discard(ring)

    def _run(self) -> None:
        version = 0
        while True:
            changed = await_change(self._machine, version, LOOK_S)
            version = self._machine.version
            ended = self._coordinator.engine.state in {State.CLOSED, State.FAILED}
            with self._lock:
                if not self._waiting:
                    self._thread = None
                    return
                waiting = list(self._waiting) if changed or ended else []
            for ring in waiting:
                try:
                    ring()
                except RuntimeError:  # its event loop is closed
                    self._remove(ring)
