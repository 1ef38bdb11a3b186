"""`watch` over any backend: it follows the journal of a replica, or else polls the leader.

A cursor beyond the store's version is refused. It comes from other data, as before a restore, and its watcher would
miss every change until the store had caught up. A replica that is merely behind looks the same, so only a fenced read
can decide. The leader checks the cursors of watchers that poll it.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tenure._api import reads
from tenure._api.changes import Change
from tenure._api.checked_state import NEWEST_VERSION
from tenure.errors import Compacted, Timeout

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tenure._api.backend import Backend
    from tenure._api.changes import Cursor
    from tenure._api.views import PinnedState

__all__ = ["watch", "watch_async"]

BEYOND = "this position is beyond the store's version, as after a restore: take a snapshot, and watch from its version"
WHOLE = 0xFFFFFFFF  # in a cursor: after all changes of its version
SHORTEST_PAUSE_S, LONGEST_PAUSE_S = 0.002, 0.025  # between two polls of a watcher


def watch(backend: Backend, first: bytes, end: bytes | None, after: Cursor | None) -> Iterator[Change]:
    """Return every change in a range of keys after a cursor, or from now on. The iterator waits for more."""
    if after is None:
        after = reads.newest_state(backend, None).version
    if (view := backend.view() or backend.fence(None)) is None:
        return polled(backend, Poll(first, end, after))
    changes = backend.watchers.changes(view, first, end, after)
    return changes if view.version >= version_of(after) else with_checked_cursor(backend, after, changes)


async def watch_async(backend: Backend, first: bytes, end: bytes | None, after: Cursor | None) -> AsyncIterator[Change]:
    """See `watch`."""
    if (backend.view() or await backend.fence_async(None)) is not None:
        if after is None:
            after = (await reads.newest_state_async(backend, None)).version
        await check_cursor_async(backend, after)
    elif after is None:
        after = int((await backend.query_async(NEWEST_VERSION, None))[0])
    if (view := backend.view() or await backend.fence_async(None)) is None:
        changes = polled_async(backend, Poll(first, end, after))
    else:
        changes = backend.watchers.changes_async(view, first, end, after)
    del view  # it would keep the first holder's memory for as long as the watch lasts
    async for change in changes:
        yield change


# ------------------------------------------------------------------------------------------------------- with a replica


def version_of(after: Cursor) -> int:
    return after if isinstance(after, int) else after[0]


def has_reached(state: PinnedState | None, after: Cursor) -> bool:
    return state is not None and state.version >= version_of(after)


def with_checked_cursor(backend: Backend, after: Cursor, changes: Iterator[Change]) -> Iterator[Change]:
    while not has_reached(reads.state_now(backend, fenced=False), after):
        with suppress(Timeout):  # a watcher outlasts an outage
            if has_reached(reads.newest_state(backend, None), after):
                break
            raise Compacted(BEYOND)
    yield from changes


async def check_cursor_async(backend: Backend, after: Cursor) -> None:
    while not has_reached(reads.state_now(backend, fenced=False), after):
        with suppress(Timeout):
            if has_reached(await reads.newest_state_async(backend, None), after):
                break
            raise Compacted(BEYOND)


# ---------------------------------------------------------------------------------------------------- without a replica


class Poll:
    """A watcher that asks the leader for changes, less often while there are none. It outlasts any outage."""

    def __init__(self, first: bytes, end: bytes | None, after: Cursor) -> None:
        self._range = (first, end or b"")
        self._cursor = (after, WHOLE) if isinstance(after, int) else after
        self._found: list[Any] = []
        self.pause_s = 0.0

    def command(self) -> list[bytes]:
        return [b"TENURE.CHANGES", b"%d" % self._cursor[0], b"%d" % self._cursor[1], *self._range]

    def note(self, reply: list[Any]) -> None:
        *self._found, version, number, more = reply
        self._cursor = (version, number)
        self.pause_s = 0.0 if more or self._found else min(2 * self.pause_s + SHORTEST_PAUSE_S, LONGEST_PAUSE_S)

    def take(self) -> Iterator[Change]:
        found, self._found = self._found, []
        return map(Change, found[2::4], found[3::4], found[0::4], found[1::4])


def polled(backend: Backend, poll: Poll) -> Iterator[Change]:
    while True:
        with suppress(Timeout):
            poll.note(backend.query(poll.command(), None))
        yield from poll.take()
        time.sleep(poll.pause_s)


async def polled_async(backend: Backend, poll: Poll) -> AsyncIterator[Change]:
    while True:
        with suppress(Timeout):
            poll.note(await backend.query_async(poll.command(), None))
        for change in poll.take():
            yield change
        await asyncio.sleep(poll.pause_s)
