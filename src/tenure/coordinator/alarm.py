"""`Alarm`: watchers in a process that sees a member's memory.

A watcher reads the journal of what the member has applied. One thread per store wakes the blocked watchers, and runs
only while there are any.
"""

from __future__ import annotations

import asyncio
import threading
import time
from typing import TYPE_CHECKING

from tenure._forks import is_uwsgi_master
from tenure._store.watching import Forgotten, Watcher, await_change, journal_version
from tenure.coordinator.watching import Change
from tenure.engine.greenlets import call_blocking
from tenure.errors import Compacted, TenureError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from tenure._store.reading import View
    from tenure.coordinator.watching import Place

__all__ = ["Alarm", "watcher_of"]

POLL_S = 0.2  # between two checks whether the member has ended
TAKEOVER_S = 0.01  # between two checks for the next holder
UNWOKEN_S = 0.01  # between two checks of a watcher that no thread wakes
PAGE = 1000


def watcher_of(view: View, first: bytes, end: bytes | None, after: Place) -> Watcher:
    """Return a watcher of a range of keys."""
    place = (after,) if isinstance(after, int) else after
    return Watcher(view, *place, first=first, end=end)


class Alarm:
    """Wakes callers that wait for a store to change. Any thread."""

    def __init__(self, current: Callable[[], View | None]) -> None:
        """`current` returns the store's view, or None during a takeover. It raises if watching must end."""
        self._current = current
        self._lock = threading.Lock()
        self._waiting: set[Callable[[], object]] = set()
        self._thread: threading.Thread | None = None

    def changes(self, watcher: Watcher) -> Iterator[Change]:
        """Yield the changes that `watcher` sees, without end."""
        while is_uwsgi_master():
            found = self._take(watcher)
            yield from found
            time.sleep(0 if found else UNWOKEN_S)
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
        """Like `changes`, for asyncio."""
        while is_uwsgi_master():
            found = self._take(watcher)
            for one in found:
                yield one
            await asyncio.sleep(0 if found else UNWOKEN_S)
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
        view = self._current()
        try:
            found = watcher.take(PAGE)
            # A former holder's journal is read to its end first, since the next one's may begin later.
            if not found and view is not None and watcher.move_to(view):
                found = watcher.take(PAGE)
            return [Change(key, value, version, number) for version, number, key, value in found]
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
        self._waiting.discard(ring)  # without the lock: a forked child finalises its parent's watchers, too

    def _wait(self, seen: tuple[View, int] | None) -> tuple[View, int] | None:
        """Wait a while for something other than `seen`. Returns the view and its version; None without a view."""
        try:
            view = self._current()
        except TenureError:  # each watcher raises it for itself
            view = None
        if view is None:
            time.sleep(TAKEOVER_S)
            return None
        if seen is not None and seen[0] is view:
            call_blocking(await_change, view, seen[1], POLL_S)
        return view, journal_version(view)

    def _run(self) -> None:
        seen: tuple[View, int] | None = None
        while True:
            before, seen = seen, self._wait(seen)
            with self._lock:
                if not self._waiting:
                    self._thread = None
                    return
                waiting = self._waiting.copy() if seen is None or seen != before else set()
            for ring in waiting:
                try:
                    ring()
                except RuntimeError:  # its event loop is closed
                    self._remove(ring)
