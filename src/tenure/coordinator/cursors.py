"""Refuses a watcher's cursor that is beyond the store's version.

Such a cursor comes from other data, as before a restore. Its watcher would miss every change until the store had caught
up. A member that is merely behind looks the same, so only a fenced read can decide. The leader checks the cursors of
watchers that poll it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from tenure._store.watching import journal_version
from tenure.errors import Compacted, Timeout

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure._store.reading import View
    from tenure.coordinator.backend import Backend, HeldState
    from tenure.coordinator.watching import Change, Place

__all__ = ["check_cursor_async", "with_checked_cursor"]

BEYOND = "this position is beyond the store's version, as after a restore: take a snapshot, and watch from its version"


def version_of(after: Place) -> int:
    return after if isinstance(after, int) else after[0]


def has_reached(state: HeldState | None, after: Place) -> bool:
    return state is not None and state.version >= version_of(after)


def with_checked_cursor(backend: Backend, view: View, after: Place, changes: Iterator[Change]) -> Iterator[Change]:
    """Return `changes`. If the cursor is ahead of `view`, the first step checks it."""
    return changes if journal_version(view) >= version_of(after) else checking(backend, after, changes)


def checking(backend: Backend, after: Place, changes: Iterator[Change]) -> Iterator[Change]:
    while not has_reached(backend.hold_now(0, fenced=False), after):
        with suppress(Timeout):  # a watcher outlasts an outage
            if has_reached(backend.hold(None), after):
                break
            raise Compacted(BEYOND)
    yield from changes


async def check_cursor_async(backend: Backend, after: Place) -> None:
    """The same check for asyncio."""
    while not has_reached(backend.hold_now(0, fenced=False), after):
        with suppress(Timeout):
            if has_reached(await backend.hold_for_asyncio(None), after):
                break
            raise Compacted(BEYOND)
