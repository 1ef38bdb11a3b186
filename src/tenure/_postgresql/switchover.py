"""`Switchover`: takes an instance from a read-only server to the host of its list at which the store has gone on.

libpq's `primary` excludes only standbys, so it still leads to a former primary that was made read-only. Its
`read-write` alone would not do: reads must go on if no host is writable, and a writable one may have another store.
See rule 29 of docs/internals/design/0020-postgresql.md.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tenure._postgresql.errors import ServerError
from tenure._process.background import background
from tenure._process.clock import now_s

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tenure._postgresql.ledger import Ledger
    from tenure._postgresql.rows import Server
    from tenure._postgresql.tables import Tables

__all__ = ["Switchover", "check_continuation"]

FIRST_PAUSE_S, LAST_PAUSE_S = 1.0, 8.0  # between two searches
WAIT_S = 0.5  # for which calls wait for a first search, so that a new process neither reads old data nor is refused


class Switchover:
    """Searches for a writable host while the instance's server is read-only. Only the instance's task uses it."""

    def __init__(self, search: Callable[[], Awaitable[None]]) -> None:
        self._search = search
        self._task: asyncio.Task[None] | None = None
        self._pause_s = self._due_at = 0.0
        self._is_slow = False  # whether the last search was; a silent host must not delay call after call

    async def follow(self, *, is_read_only: bool) -> None:
        """Call this whenever the copy has reached the end of the log. The connection may be replaced meanwhile."""
        if not is_read_only:
            self._pause_s = self._due_at = 0.0
        elif now_s() >= self._due_at and (self._task is None or self._task.done()):
            is_first = now_s() > self._due_at + LAST_PAUSE_S and not self._is_slow  # also after an idle time
            self._task = background().spawn(self._search_once())
            if is_first:
                await asyncio.wait([self._task], timeout=WAIT_S)

    def cancel(self) -> None:
        """End a search that is under way."""
        if self._task is not None:
            self._task.cancel()

    async def _search_once(self) -> None:
        began, self._is_slow = now_s(), True
        await self._search()
        self._is_slow = now_s() > began + WAIT_S
        self._pause_s = min(2 * self._pause_s or FIRST_PAUSE_S, LAST_PAUSE_S)
        self._due_at = now_s() + self._pause_s


async def check_continuation(tables: Tables, present: Server, own: Ledger | None) -> None:
    """Raise `ServerError` unless the log that `tables` reach continues `own`, the log of the server `present`.

    If the last row of `own` was trimmed away there, only a later timeline of the same tables shows that.
    """
    server = await tables.server()
    is_related = server.system != 0 and (server.system, server.table) == (present.system, present.table)
    if own is not None and not (is_related and server.timeline < present.timeline):
        outcome = (await tables.tail(own.number, own.hash)).outcome
        if outcome in {b"end", b"more"} or (outcome == b"cut" and is_related and server.timeline > present.timeline):
            return
    raise ServerError("its log does not continue that of the read-only server")
