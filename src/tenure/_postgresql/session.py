"""`Session`: keeps one connection to PostgreSQL, replaces it periodically, and sets the timeouts of statements.

At most two connections are open at a time. During a replacement, the old one stays in use until the new one has been
checked. While disconnected, two attempts may run concurrently: a *patient* one with a long timeout, and a *brief* one.
The server aborts each statement shortly before the client would time out, so an abandoned statement never ties up a
third connection.

Rule numbers refer to docs/internals/design/0020-postgresql.md. This module implements rule 26.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
from typing import TYPE_CHECKING

from tenure._api import problems
from tenure._postgresql.connection import Connection
from tenure._postgresql.errors import ServerError, Silence, of_statement
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tenure._postgresql.address import Address

    Run = Callable[[bytes, "GrowingTimeout | None"], Awaitable[list[bytes]]]  # the signature of `Session.row`

__all__ = ["GrowingTimeout", "Session"]

logger = get_logger("tenure.postgresql")

# Connections are replaced at this age to pick up DNS changes (rule 21). This is also the idle timeout.
RENEWAL_S = 60.0
NEXT_ATTEMPT_S = 2.0  # the initial delay after a failed replacement
BRIEF_EVERY_S = 3.25  # interval between brief connection attempts; slightly above the default timeout
SILENCE_S = 3.0  # the initial timeout of a statement
BYTES_PER_S = 2 << 20  # a large statement gets more time
SERVERS_SHARE = 0.8  # `statement_timeout`, as a fraction of the client's timeout
MAX_FACTOR = 32
MEMORY_S = 30.0
# Marks an error that our SQL returns as a value. Raising it would make the server log the statement (rule 27).
FAILED = b"failed "


class GrowingTimeout:
    """A timeout multiplier. It doubles whenever an attempt times out, and resets after `memory_s` with no timeouts."""

    def __init__(self, memory_s: float = math.inf) -> None:
        self._memory_s = memory_s
        self._factor, self._until = 1, 0.0

    @property
    def factor(self) -> int:
        """The multiplier for the next attempt."""
        return self._factor if now_s() < self._until else 1

    def grow(self) -> None:
        """Double the multiplier after an attempt times out."""
        self._factor, self._until = min(2 * self.factor, MAX_FACTOR), now_s() + self._memory_s

    def keep(self) -> None:
        """Keep the multiplier at 2 or more. Called when an attempt takes over half of the base timeout."""
        self._factor, self._until = max(self.factor, 2), now_s() + self._memory_s


class Session:
    """Runs statements on the current connection, for one task at a time. Failures raise `ServerError`.

    Attributes:
        statements: the number of statements sent.
        connections: the number of connections used so far.
    """

    def __init__(self, address: Address, vet: Callable[[Run], Awaitable[None]] | None = None) -> None:
        """Create a session. `vet` checks a new connection, and raises `ServerError` to reject it.

        `vet` is only called if there is an alternative: a working connection, or another host.
        """
        self.statements = self.connections = 0
        self._address, self._vet = address, vet
        self._connection: Connection | None = None
        self._successor: Connection | None = None  # replaces `_connection` after the current statement
        self._connecting: asyncio.Task[ServerError | None] | None = None
        self._brief: asyncio.Task[ServerError | None] | None = None  # a concurrent attempt with a short timeout
        self._is_busy = False
        self._failed_renewals = 0
        self._used_at = self._renew_at = self._attempted_at = 0.0
        self._statement_timeout, self._connect_timeout = GrowingTimeout(MEMORY_S), GrowingTimeout(MEMORY_S)

    def usable_for_s(self) -> float:
        """Return the seconds until the connection's idle timeout, or 0 if there is no open connection."""
        connection = self._connection
        return 0 if connection is None or not connection.is_open else max(0, self._used_at + RENEWAL_S - now_s())

    async def connect(self) -> None:
        """Close the current connection, if any, and open a new one."""
        if self._connection is not None:
            self._connection.close()
        before, patient = self.connections, self._start_connecting()
        while self.connections == before and not patient.done():
            # The long attempt may be stuck on an address that the host name no longer resolves to.
            if (self._brief is None or self._brief.done()) and now_s() >= self._attempted_at + BRIEF_EVERY_S:
                self._brief, self._attempted_at = background().spawn(self._connect(is_brief=True)), now_s()
            if self._brief is None or self._brief.done():
                await asyncio.wait([patient], timeout=self._attempted_at + BRIEF_EVERY_S - now_s())
            else:
                await asyncio.wait([patient, self._brief], return_when=asyncio.FIRST_COMPLETED)
        if self.connections == before and (error := patient.result()) is not None:
            raise error

    def refuse(self) -> None:
        """Disconnect from an unsuitable server. The next connection attempt starts with a different host."""
        if self._connection is not None:
            self._connection.refuse(self._address)

    def renew_soon(self) -> None:
        """Replace the connection early, since the address may now point to a new primary."""
        if self._connection is not None and not self._failed_renewals:
            self._renew_at = min(self._renew_at, self._connection.made_at + NEXT_ATTEMPT_S)

    @property
    def has_become_read_only(self) -> bool:
        """Whether the server has reported the current session as read-only."""
        return self._connection is not None and self._connection.has_become_read_only

    async def move_to_writable(self, vet: Callable[[Run], Awaitable[None]]) -> None:
        """Reconnect to the first writable host that `vet` accepts, if there is one (rule 29).

        The current host is tried first, since it may be writable again for new sessions.
        """
        if (present := self._connection) is None:
            return
        before = self.connections
        self._address.begin_at(present.reached)
        for host in self._address.writable_hosts():
            with contextlib.suppress(ServerError), contextlib.ExitStack() as unused:
                connection = await Connection.to(host, self._connect_timeout.factor)
                unused.callback(connection.close)
                await vet(functools.partial(self._row_on, connection))
                if self.connections == before and self._successor is None:
                    unused.pop_all()
                    self._address.begin_at(connection.reached)
                    self._take(connection)
                return

    def disconnect(self) -> None:
        """Close all connections."""
        for attempt in (self._connecting, self._brief):
            if attempt is not None:
                attempt.cancel()
        for connection in (self._connection, self._successor):
            if connection is not None:
                connection.close()
        self._connecting = self._brief = self._successor = None

    def _start_connecting(self) -> asyncio.Task[ServerError | None]:
        if self._connecting is None or self._connecting.done():
            self._connecting, self._attempted_at = background().spawn(self._connect()), now_s()
        return self._connecting

    async def _connect(self, *, is_brief: bool = False) -> ServerError | None:
        """Open a new connection. On failure, return the error and keep using the current connection."""
        before = self.connections
        try:
            connection = await Connection.to(self._address, self._connect_timeout.factor, is_brief=is_brief)
            await self._check(connection)
        except ServerError as error:
            if is_brief or self.connections != before:
                return error
            if isinstance(error, Silence):
                self._connect_timeout.grow()
            if self.usable_for_s() and not self._failed_renewals:
                text = "%s: keeping the current connection, because a new one could not be opened: %s"
                problems.log(logger, logging.WARNING, text, self._address, error)
            self._renew_at = now_s() + min(NEXT_ATTEMPT_S * 2 ** min(self._failed_renewals, 10), RENEWAL_S)
            self._failed_renewals += 1
            return error
        if self._successor is not None or (self.connections != before and self.usable_for_s()):
            connection.close()  # another attempt was faster
        else:
            self._take(connection)
        return None

    def _take(self, connection: Connection) -> None:
        self._successor = connection
        if not self._is_busy:
            self._switch()

    async def _check(self, connection: Connection) -> None:
        if self._vet is not None and (self.usable_for_s() or self._address.has_several_hosts):
            try:
                await self._vet(functools.partial(self._row_on, connection))
            except BaseException:
                connection.refuse(self._address)
                raise

    def _switch(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection, self._successor = self._successor, None
        self._used_at, self._renew_at = now_s(), now_s() + RENEWAL_S
        self._failed_renewals = 0
        self.connections += 1

    async def row(self, text: bytes, growth: GrowingTimeout | None = None) -> list[bytes]:
        """Run a statement, and return the fields of its first row. NULL becomes empty bytes.

        For an inherently slow statement, pass a separate timeout multiplier as `growth`.
        """
        if self._connection is None or not self._connection.is_open:
            raise ServerError("the server has closed the connection")
        if now_s() >= self._renew_at and self._successor is None and (self._brief is None or self._brief.done()):
            self._start_connecting()
        self._is_busy = True
        try:
            return await self._row_on(self._connection, text, growth)
        finally:
            self._is_busy, self._used_at = False, now_s()
            if self._successor is not None:
                self._switch()

    async def _row_on(self, connection: Connection, text: bytes, growth: GrowingTimeout | None) -> list[bytes]:
        began, growth = now_s(), growth or self._statement_timeout
        # Rounded, because `pg_stat_statements` keeps an entry for each distinct timeout.
        shortest_s = SILENCE_S + round(len(text) / BYTES_PER_S)
        limit_s = shortest_s * growth.factor
        self.statements += 1
        try:
            text = b"SET LOCAL statement_timeout=%d;%b" % (limit_s * SERVERS_SHARE * 1000, text)
            result = await connection.run(text, limit_s)
        except Silence:
            growth.grow()
            raise
        if now_s() - began > shortest_s / 2:
            growth.keep()
        if result is None or not result.ntuples:
            return []
        fields = [result.get_value(0, column) or b"" for column in range(result.nfields)]
        if fields[0].startswith(FAILED):
            _, state, message = fields[0].decode(errors="replace").split(" ", 2)
            if isinstance(error := of_statement(state, message, is_rolled_back=True), Silence):
                growth.grow()
            raise error
        return fields
