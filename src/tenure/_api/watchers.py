"""`Watchers`: watchers in a process that sees a member's memory.

A watcher reads the journal of what the member has applied. One thread per store wakes the blocked watchers, and runs
only while there are any.
"""

from __future__ import annotations

import asyncio
import threading
import time
from typing import TYPE_CHECKING

from tenure._api.changes import Change
from tenure._process.forks import is_uwsgi_master
from tenure._process.greenlets import call_blocking
from tenure._store.watching import Forgotten, Watcher, await_change, journal_version
from tenure.errors import Compacted, TenureError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from tenure._api.changes import Cursor
    from tenure._store.reading import View

__all__ = ["Watch", "Watchers"]

POLL_S = 0.2  # between two checks whether the member has ended
TAKEOVER_S = 0.01  # between two checks for the next holder
UNWOKEN_S = 0.01  # between two checks of a watcher that no thread wakes
PAGE = 1000


class Watch:
    """A watcher of a range of keys, which can move from one holder's journal to the next."""

    def __init__(self, view: View, first: bytes, end: bytes | None, after: Cursor) -> None:
        cursor = (after,) if isinstance(after, int) else after
        self._watcher = Watcher(view, *cursor, first=first, end=end)
        self._using = threading.Lock()
        self._unread: list[tuple[int, int, bytes, bytes | None]] = []  # of a former holder's journal
        self._forgotten = False  # changes are missing after those

    def take(self, view: View | None) -> list[Change]:
        """Return the next changes. `view` is the store's current one, or None during a takeover."""
        with self._using:
            found, self._unread = self._unread, []
            # A former holder's journal is read to its end first, since the next one's may begin later.
            found = found or self._read()
            if not found and view is not None and self._watcher.move_to(view):
                found = self._read()
        if not found and self._forgotten:
            raise Compacted("the changes since then are no longer kept: take a snapshot, and watch from its version")
        return [Change(key, value, version, number) for version, number, key, value in found]

    def leave(self) -> None:
        """Copy what is unread from an ended member's journal, so that its memory is freed before the next one loads."""
        if self._using.acquire(timeout=POLL_S):
            try:
                while found := self._read():
                    self._unread += found
                self._watcher.leave()
            finally:
                self._using.release()

    def _read(self) -> list[tuple[int, int, bytes, bytes | None]]:
        try:
            return [] if self._forgotten else self._watcher.take(PAGE)
        except Forgotten:
            self._forgotten = True
            return []


class Watchers:
    """Wakes callers that wait for a store to change. Any thread."""

    def __init__(self, current: Callable[[], View | None], register: Callable[[Watch], None] | None = None) -> None:
        """`current` returns the store's view, or None during a takeover. It raises if watching must end.

        `register` is told of each new watch.
        """
        self._current = current
        self._register = register
        self._lock = threading.Lock()
        self._waiting: set[Callable[[], object]] = set()
        self._thread: threading.Thread | None = None

    def changes(self, view: View, first: bytes, end: bytes | None, after: Cursor) -> Iterator[Change]:
        """Return the changes in a range of keys after a cursor, without end."""
        return self._follow(self._begin(view, first, end, after))

    def changes_async(self, view: View, first: bytes, end: bytes | None, after: Cursor) -> AsyncIterator[Change]:
        """See `changes`."""
        return self._follow_async(self._begin(view, first, end, after))

    def _begin(self, view: View, first: bytes, end: bytes | None, after: Cursor) -> Watch:
        watch = Watch(view, first, end, after)
        if self._register is not None:
            self._register(watch)
        return watch

    def _follow(self, watch: Watch) -> Iterator[Change]:
        while is_uwsgi_master():
            found = watch.take(self._current())
            yield from found
            time.sleep(0 if found else UNWOKEN_S)
        woken = threading.Event()
        self._add(woken.set)
        try:
            while True:
                woken.clear()
                found = watch.take(self._current())
                yield from found
                if not found:
                    woken.wait()
        finally:
            self._remove(woken.set)

    async def _follow_async(self, watch: Watch) -> AsyncIterator[Change]:
        while is_uwsgi_master():
            found = watch.take(self._current())
            for one in found:
                yield one
            await asyncio.sleep(0 if found else UNWOKEN_S)
        loop, woken = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            loop.call_soon_threadsafe(woken.set)

        self._add(wake)
        try:
            while True:
                woken.clear()
                found = watch.take(self._current())
                for one in found:
                    yield one
                if found:
                    await asyncio.sleep(0)
                else:
                    await woken.wait()
        finally:
            self._remove(wake)

    def _add(self, wake: Callable[[], object]) -> None:
        with self._lock:
            self._waiting.add(wake)
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="tenure-watch", daemon=True)
                self._thread.start()

    def _remove(self, wake: Callable[[], object]) -> None:
        self._waiting.discard(wake)  # without the lock: a forked child finalises its parent's watchers, too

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
            for wake in waiting:
                try:
                    wake()
                except RuntimeError:  # its event loop is closed
                    self._remove(wake)
