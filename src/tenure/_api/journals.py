"""`ChangeReader`: the changes of some prefixes, from a replica's journal or the leader. Background thread only.

A cursor beyond the store's version is refused. It comes from other data, as before a restore, and its watcher would
miss every change until the store had caught up. A replica that is merely behind looks the same, so only a fenced read
can decide. The leader checks the cursors of those who ask it.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tenure._api.changes import Change, ChangePage, page_of, range_around
from tenure._api.codec import watching
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.hosts import may_keep_threads
from tenure.errors import Compacted, MemberFailed

if TYPE_CHECKING:
    from tenure._api.backend import Backend
    from tenure._api.changes import Place
    from tenure._store.reading import View
    from tenure._store.watching import Watcher

__all__ = ["ChangeReader", "JournalSleep"]

BEYOND = "this position is beyond the store's version, as after a restore: take a snapshot, and watch from its version"
FORGOTTEN = "the changes since then are no longer kept: take a snapshot, and watch from its version"
PAGE = 1000
WAIT_S = 3.0  # for which the leader keeps a question open
SLEEP_S = 0.5  # between two checks whether the member has ended
POLL_S = 0.01  # where no thread can sleep
PAUSE_S = 0.004  # after a write to other keys, so that a busy store wakes this process at a bounded rate


class JournalSleep:
    """Waits until a replica's journal grows.

    The member announces that by a futex, for which `poll` cannot wait. So a helper thread sleeps there and does nothing
    else. A reader that is cancelled leaves the sleep to its successor.
    """

    def __init__(self) -> None:
        self._task: asyncio.Task[None] | None = None

    async def wait(self, view: View, version: int) -> None:
        """It may return early."""
        if self._task is None or self._task.done():
            self._task = background().spawn(self._sleep(view, version))
        del view
        await asyncio.shield(self._task)

    async def _sleep(self, view: View, version: int) -> None:
        try:
            if may_keep_threads():
                await background().aside(watching.await_change, view, version, SLEEP_S)
                return
        except RuntimeError:  # no thread can be started
            pass
        await asyncio.sleep(POLL_S)


class ChangeReader:
    """It moves from one holder's journal to the next.

    Attributes:
        place: the cursor after the last page.
        has_asked_leader: whether the last page came from the leader.
    """

    def __init__(self, backend: Backend, prefixes: frozenset[bytes], after: Place) -> None:
        self.place = after
        self.has_asked_leader = False
        self._backend = backend
        self._prefixes = prefixes
        self._view: View | None = None
        self._watcher: Watcher | None = None
        self._seen = 0  # the journal's version before the last page was read
        self._was_unrelated = False
        self._is_checked = False  # the cursor, against this view

    async def _check_cursor(self) -> None:
        """Raise `Compacted` if the cursor is beyond the store's version."""
        if self._view is not None and self._view.version < self.place[0]:
            try:
                fenced = await self._backend.fence_async(now_s() + WAIT_S)
            except MemberFailed:
                return
            if fenced is not None and fenced.version < self.place[0]:
                raise Compacted(BEYOND)
        self._is_checked = True

    async def next(self, sleep: JournalSleep | None) -> ChangePage:
        """Return the next page, which may be empty or have other keys, too. With `sleep`, wait a while for changes."""
        if sleep is not None and self._view is not None and self._journal_version() == self._seen:
            if self._was_unrelated:
                await asyncio.sleep(PAUSE_S)
            await sleep.wait(self._view, self._seen)
        before = self.place
        page = self._from_replica()
        if page is None:
            page = await self._from_elsewhere(waits=sleep is not None)
        elif not self._is_checked and not page.changes:
            await self._check_cursor()
        self.place = page.place
        self._was_unrelated = not page.changes and page.place != before
        return page

    def _from_replica(self) -> ChangePage | None:
        """A former holder's journal is read to its end first, since the next one's may begin later."""
        page = None if self._watcher is None else self._read(self._watcher)
        if page is not None:
            self.place = page.place
            if page.changes:
                return page
        view = self._backend.watched_view()
        if view is self._view:
            return page
        self._use(view)
        return None if self._watcher is None else self._read(self._watcher)

    async def _from_elsewhere(self, *, waits: bool) -> ChangePage:
        try:
            is_replica_back = await self._backend.fence_async(now_s() + WAIT_S) is not None  # waits for the next holder
        except MemberFailed:  # `watched_view` raises if no other member follows
            await asyncio.sleep(POLL_S)
            is_replica_back = True
        if is_replica_back:
            return ChangePage([], self.place, True)
        if waits:
            page = await self._backend.changes_async(self._prefixes, self.place, WAIT_S)
        else:
            first, end = range_around(self._prefixes)
            command = [b"TENURE.CHANGES", b"%d" % self.place[0], b"%d" % self.place[1], first, end or b""]
            page = page_of(await self._backend.query_async(command, None))
        self.has_asked_leader = True
        return page

    def _use(self, view: View | None) -> None:
        """An ended member's memory is released before the next one loads its data."""
        self._view, self._watcher, self.has_asked_leader = view, None, False
        self._is_checked = False
        if view is not None:
            first, end = range_around(self._prefixes)
            self._watcher = watching.Watcher(view, *self.place, first=first, end=end, prefixes=self._prefixes)

    def _journal_version(self) -> int:
        assert self._view is not None
        return watching.journal_version(self._view)

    def _read(self, watcher: Watcher) -> ChangePage:
        self._seen = self._journal_version()
        try:
            found = watcher.take(PAGE)
        except watching.Forgotten:
            self.place = max(self.place, watcher.place)
            raise Compacted(FORGOTTEN) from None
        if more := bool(found) and watcher.place[0] < self._seen:
            self._seen = -1
        return ChangePage(
            [Change(key, value, version, number) for version, number, key, value in found], watcher.place, more
        )
