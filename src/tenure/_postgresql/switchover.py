"""`Switchover`: when the server becomes read-only, reconnects to whichever configured host has taken over the store.

libpq's `target_session_attrs` cannot do this. The value `primary` excludes only standbys, so it still selects a former
primary that was made read-only. `read-write` is not enough either: reads must continue if no host is writable, and a
writable host may hold a different store. See rule 29 of docs/internals/design/0020-postgresql.md.
"""

import asyncio
lazy from collections.abc import Awaitable, Callable

from tenure._postgresql.errors import ServerError
from tenure._process.background import background
from tenure._process.backoff import Backoff
from tenure._process.clock import now_s
lazy from tenure._postgresql.ledger import Ledger
lazy from tenure._postgresql.rows import Server
lazy from tenure._postgresql.tables import Tables

FIRST_PAUSE_S, LAST_PAUSE_S = 1.0, 8.0  # backoff between searches
# Calls wait this long for the first search, so a new process avoids stale reads and refused writes.
FIRST_SEARCH_WAIT_S = 0.5


class Switchover:
    """Searches for a writable host while the instance's server is read-only. Only the instance's task uses it."""

    def __init__(self, search: Callable[[], Awaitable[None]]) -> None:
        self._search = search
        self._task: asyncio.Task[None] | None = None
        self._backoff, self._due_at = Backoff(FIRST_PAUSE_S, LAST_PAUSE_S), 0.0
        self._is_slow = False  # if the last search was slow, calls do not wait for the next one

    async def follow(self, *, is_read_only: bool) -> None:
        """Look for a writable host if a search is due. Call this whenever the local copy has caught up with the log."""
        if not is_read_only:
            self._backoff.reset()
            self._due_at = 0.0
        elif now_s() >= self._due_at and (self._task is None or self._task.done()):
            is_first = now_s() > self._due_at + LAST_PAUSE_S and not self._is_slow  # also true after an idle period
            self._task = background().spawn(self._search_once())
            if is_first:
                await asyncio.wait([self._task], timeout=FIRST_SEARCH_WAIT_S)

    def cancel(self) -> None:
        """Cancel any search in progress."""
        if self._task is not None:
            self._task.cancel()

    async def _search_once(self) -> None:
        began, self._is_slow = now_s(), True
        await self._search()
        self._is_slow = now_s() > began + FIRST_SEARCH_WAIT_S
        self._due_at = now_s() + self._backoff.next_s()


async def check_continuation(tables: Tables, present: Server, own: Ledger | None) -> None:
    """Raise `ServerError` unless the log in `tables` continues the log that this process has been following.

    `present` is the current server, and `own` is the local copy's ledger. The new server may already have trimmed the
    ledger's last row. In that case, the server must be a physical copy of `present` on a later WAL timeline.
    """
    server = await tables.server()
    is_related = server.system != 0 and (server.system, server.table) == (present.system, present.table)
    if own is not None and not (is_related and server.timeline < present.timeline):
        outcome = (await tables.tail(own.number, own.hash)).outcome
        if outcome in {b"end", b"more"} or (outcome == b"cut" and is_related and server.timeline > present.timeline):
            return
    raise ServerError("its log is not a continuation of the read-only server's log")
