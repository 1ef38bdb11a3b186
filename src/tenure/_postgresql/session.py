"""`Session`: keeps one connection to PostgreSQL, replaces it periodically, and sets the timeouts of statements.

At most two connections are open at a time. During a replacement, the old one stays in use until the new one has been
checked. While disconnected, two attempts may run concurrently: a *patient* one with a long timeout, and a *brief* one.
The server aborts each statement shortly before the client would time out, so an abandoned statement never ties up a
third connection.

Rule numbers refer to docs/internals/design/0020-postgresql.md. This module implements rule 26.
"""

import asyncio
import contextlib
import functools
import logging
import math
lazy from collections.abc import Awaitable, Callable

from tenure._api import problems
from tenure._postgresql.connection import Connection, Hidden
from tenure._postgresql.errors import ServerError, Silence, statement_error
from tenure._process.background import background
from tenure._process.backoff import Backoff
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
lazy from tenure._postgresql.address import Address

type Run = Callable[[bytes | Hidden, GrowingTimeout | None], Awaitable[list[bytes]]]  # like `Session.row`


logger = get_logger("tenure.postgresql")

# Connections are replaced at this age to pick up DNS changes (rule 21). This is also the idle timeout.
RENEWAL_S = 60.0
RECONNECT_DELAY_S = 2.0  # the initial delay after a failed replacement
BRIEF_ATTEMPT_INTERVAL_S = 3.25  # interval between brief connection attempts; slightly above the default timeout
SILENCE_S = 3.0  # the initial timeout of a statement
BYTES_PER_S = 2 << 20  # a large statement gets more time
SERVER_TIMEOUT_FRACTION = 0.8  # `statement_timeout`, as a fraction of the client's timeout
MAX_TIMEOUT_FACTOR = 32
TIMEOUT_RESET_AFTER_S = 30.0
# Marks an error that our SQL returns as a value. If raised, it would be logged with its details (rule 27).
FAILURE_PREFIX = b"failed "


class GrowingTimeout:
    """A timeout multiplier. It doubles whenever an attempt times out, and resets after `memory_s` with no timeouts."""

    def __init__(self, memory_s: float = math.inf) -> None:
        self._reset_after_s = memory_s
        self._factor, self._until = 1, 0.0

    @property
    def factor(self) -> int:
        """The multiplier for the next attempt."""
        return self._factor if now_s() < self._until else 1

    def grow(self) -> None:
        """Double the multiplier after an attempt times out."""
        self._factor, self._until = min(2 * self.factor, MAX_TIMEOUT_FACTOR), now_s() + self._reset_after_s

    def keep(self) -> None:
        """Keep the multiplier at 2 or more. Called when an attempt takes over half of the base timeout."""
        self._factor, self._until = max(self.factor, 2), now_s() + self._reset_after_s


class Session:
    """Runs statements on the current connection, for one task at a time. Failures raise `ServerError`.

    Attributes:
        statements: the number of statements sent.
        connections: the number of connections used so far.
    """

    def __init__(self, address: Address, check_connection: Callable[[Run], Awaitable[None]] | None = None) -> None:
        """Create a session. `check_connection` checks a new connection, and raises `ServerError` to reject it.

        `check_connection` is only called if there is an alternative: a working connection, or another host.
        """
        self.statements = self.connections = 0
        self._address, self._check_connection = address, check_connection
        self._connection: Connection | None = None
        self._brief_attempt: Connection | None = None  # replaces `_connection` after the current statement
        self._connect_task: asyncio.Task[ServerError | None] | None = None
        self._brief: asyncio.Task[ServerError | None] | None = None  # a concurrent attempt with a short timeout
        self._is_busy = False
        self._reconnects = Backoff(RECONNECT_DELAY_S, RENEWAL_S)
        self._used_at = self._reconnect_at = self._attempted_at = 0.0
        self._statement_timeout, self._connect_timeout = (
            GrowingTimeout(TIMEOUT_RESET_AFTER_S),
            GrowingTimeout(TIMEOUT_RESET_AFTER_S),
        )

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
            if (self._brief is None or self._brief.done()) and now_s() >= self._attempted_at + BRIEF_ATTEMPT_INTERVAL_S:
                self._brief, self._attempted_at = background().spawn(self._connect(is_brief=True)), now_s()
            if self._brief is None or self._brief.done():
                await asyncio.wait([patient], timeout=self._attempted_at + BRIEF_ATTEMPT_INTERVAL_S - now_s())
            else:
                await asyncio.wait([patient, self._brief], return_when=asyncio.FIRST_COMPLETED)
        if self.connections == before and (error := patient.result()) is not None:
            raise error

    def refuse(self) -> None:
        """Disconnect from an unsuitable server. The next connection attempt starts with a different host."""
        if self._connection is not None:
            self._connection.refuse(self._address)

    def reconnect_soon(self) -> None:
        """Replace the connection early, since the address may now point to a new primary."""
        if self._connection is not None and not self._reconnects.failures:
            self._reconnect_at = min(self._reconnect_at, self._connection.connected_at + RECONNECT_DELAY_S)

    @property
    def has_become_read_only(self) -> bool:
        """Whether the server has reported the current session as read-only."""
        return self._connection is not None and self._connection.has_become_read_only

    async def move_to_writable(self, check_connection: Callable[[Run], Awaitable[None]]) -> None:
        """Reconnect to the first writable host that `check_connection` accepts, if there is one (rule 29).

        The current host is tried first, since it may be writable again for new sessions.
        """
        if (present := self._connection) is None:
            return
        before = self.connections
        self._address.rotate_hosts(present.reached)
        for host in self._address.writable_hosts():
            with contextlib.suppress(ServerError), contextlib.ExitStack() as unused:
                connection = await Connection.to(host, self._connect_timeout.factor)
                unused.callback(connection.close)
                await check_connection(functools.partial(self._fetch_row, connection))
                if self.connections == before and self._brief_attempt is None:
                    unused.pop_all()
                    self._address.rotate_hosts(connection.reached)
                    self._take(connection)
                return

    def disconnect(self) -> None:
        """Close all connections."""
        for attempt in (self._connect_task, self._brief):
            if attempt is not None:
                attempt.cancel()
        for connection in (self._connection, self._brief_attempt):
            if connection is not None:
                connection.close()
        self._connect_task = self._brief = self._brief_attempt = None

    def _start_connecting(self) -> asyncio.Task[ServerError | None]:
        if self._connect_task is None or self._connect_task.done():
            self._connect_task, self._attempted_at = background().spawn(self._connect()), now_s()
        return self._connect_task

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
            if self.usable_for_s() and not self._reconnects.failures:
                text = "%s: keeping the current connection, because a new one could not be opened: %s"
                problems.log(logger, logging.WARNING, text, self._address, error)
            self._reconnect_at = now_s() + self._reconnects.next_s()
            return error
        if self._brief_attempt is not None or (self.connections != before and self.usable_for_s()):
            connection.close()  # another attempt was faster
        else:
            self._take(connection)
        return None

    def _take(self, connection: Connection) -> None:
        self._brief_attempt = connection
        if not self._is_busy:
            self._switch_connection()

    async def _check(self, connection: Connection) -> None:
        if self._check_connection is not None and (self.usable_for_s() or self._address.has_several_hosts):
            try:
                await self._check_connection(functools.partial(self._fetch_row, connection))
            except BaseException:
                connection.refuse(self._address)
                raise

    def _switch_connection(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection, self._brief_attempt = self._brief_attempt, None
        self._used_at, self._reconnect_at = now_s(), now_s() + RENEWAL_S
        self._reconnects.reset()
        self.connections += 1

    async def row(self, statement: bytes | Hidden, growth: GrowingTimeout | None = None) -> list[bytes]:
        """Run a statement, and return the fields of its first row. NULL becomes empty bytes.

        For an inherently slow statement, pass a separate timeout multiplier as `growth`.
        """
        if self._connection is None or not self._connection.is_open:
            raise ServerError("the server has closed the connection")
        if (
            now_s() >= self._reconnect_at
            and self._brief_attempt is None
            and (self._brief is None or self._brief.done())
        ):
            self._start_connecting()
        self._is_busy = True
        try:
            return await self._fetch_row(self._connection, statement, growth)
        finally:
            self._is_busy, self._used_at = False, now_s()
            if self._brief_attempt is not None:
                self._switch_connection()

    async def _fetch_row(
        self, connection: Connection, statement: bytes | Hidden, growth: GrowingTimeout | None
    ) -> list[bytes]:
        began, growth = now_s(), growth or self._statement_timeout
        # Rounded, because `pg_stat_statements` keeps an entry for each distinct timeout.
        shortest_s = SILENCE_S + round(
            len(statement.arguments if isinstance(statement, Hidden) else statement) / BYTES_PER_S
        )
        timeout_s = shortest_s * growth.factor
        self.statements += 1
        limit_ms = b"%d" % (timeout_s * SERVER_TIMEOUT_FRACTION * 1000)
        if isinstance(statement, Hidden):
            statement = Hidden(
                statement.text, statement.arguments, ((b"statement_timeout", limit_ms), *statement.settings)
            )
        else:
            statement = b"SET LOCAL statement_timeout=%b;%b" % (limit_ms, statement)
        try:
            result = await connection.run(statement, timeout_s)
        except Silence:
            growth.grow()
            raise
        if now_s() - began > shortest_s / 2:
            growth.keep()
        if result is None or not result.ntuples:
            return []
        fields = [result.get_value(0, column) or b"" for column in range(result.nfields)]
        if fields[0].startswith(FAILURE_PREFIX):
            _, state, message = fields[0].decode(errors="replace").split(" ", 2)
            if isinstance(error := statement_error(state, message, is_rolled_back=True), Silence):
                growth.grow()
            raise error
        return fields
