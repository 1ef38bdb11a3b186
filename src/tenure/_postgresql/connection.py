"""`Connection`: runs SQL on PostgreSQL without blocking the event loop, one transaction for each round trip.

A connection keeps no session state, so it works with a pooler in transaction mode. Statements are never cancelled. If
no reply arrives, the connection is closed, the outcome is unknown, and `statement_timeout` aborts the statement.
"""

import asyncio
import os
from typing import Any, NamedTuple

import psycopg
from psycopg.pq import ConnStatus, DiagnosticField, ExecStatus
lazy from psycopg.pq.abc import PGresult

from tenure._postgresql.errors import UNREACHABLE_HINT, ServerError, Silence, one_line, statement_error
from tenure._postgresql.sleep import InterruptibleSleep
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.forks import this_process
lazy from tenure._postgresql.address import Address

CONNECT_TIMEOUT_S = 30.0  # added to libpq's timeout, to allow for several hosts, DNS, or the user's connect function
TUPLES, FAILED, SYNCED = int(ExecStatus.TUPLES_OK), int(ExecStatus.FATAL_ERROR), int(ExecStatus.PIPELINE_SYNC)
MAX_COMBINED_BYTES = 4096  # libpq begins to send by itself at 8 kB


class Hidden(NamedTuple):
    """A statement whose arguments contain stored values, and must stay out of its text (rule 27).

    Attributes:
        text: one statement, which finds the arguments in the setting `tenure.arguments`.
        settings: (name, value) pairs that apply to its transaction.
    """

    text: bytes
    arguments: bytes
    settings: tuple[tuple[bytes, bytes], ...] = ()


class Connection:
    """A non-blocking libpq connection, bound to the event loop that created it. Failures raise `ServerError`.

    Attributes:
        connected_at: the `now_s` time at which the connection was opened.
        reached: the server's name, numeric address and port.
        is_open: False once either side has closed the connection, even between statements.
    """

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self.connected_at = now_s()
        self.is_open = True
        self._connection = connection
        self.reached = (connection.info.host, connection.info.hostaddr, str(connection.info.port))
        self._pq = connection.pgconn
        self._pq.nonblocking = 1
        self._socket = self._pq.socket
        self._loop = asyncio.get_running_loop()
        self._sleep = InterruptibleSleep()
        self._is_busy = False
        self._loop.add_reader(self._socket, self._on_socket_ready)
        this_process().let_go_in_children(self, self._socket, close_inherited_socket)

    @classmethod
    async def to(cls, address: Address, factor: int, *, is_brief: bool = False) -> Connection:
        """Connect in another thread, since name resolution blocks. See `Address.connect` for the arguments."""
        timeout_s, is_awaited = CONNECT_TIMEOUT_S + 2 * address.connect_timeout_s(factor), True

        def connect() -> psycopg.Connection[Any]:
            connection = address.connect(factor, is_brief=is_brief)
            if not is_awaited:
                connection.close()
            return connection

        try:
            async with asyncio.timeout(timeout_s):
                return cls(await background().aside(connect))
        except TimeoutError:
            raise Silence(f"could not connect within {timeout_s:g} s: {UNREACHABLE_HINT}") from None
        except RuntimeError as error:
            raise ServerError(
                f"could not start a thread to connect ({error}): raise the process's thread or memory limit"
            ) from None
        finally:
            is_awaited = False

    def close(self) -> None:
        """Close the connection. Calling this again is harmless."""
        if self.is_open:
            self.is_open = False
            self._sleep.close()
            self._loop.remove_reader(self._socket)
            self._connection.close()

    @property
    def has_become_read_only(self) -> bool:
        """Whether the server has reported the session as read-only. Only PostgreSQL 14 and later report this."""
        return self.is_open and self._pq.parameter_status(b"default_transaction_read_only") == b"on"

    def refuse(self, address: Address) -> None:
        """Close the connection, and make the next attempt start with a different host."""
        address.rotate_hosts(self.reached, skip=1)
        self.close()

    async def run(self, statement: bytes | Hidden, silence_s: float) -> PGresult | None:
        """Run SQL and return the last result set, if any. Raises `Silence` if nothing arrives for `silence_s`."""
        self._is_busy = True
        try:
            if isinstance(statement, Hidden):
                await self._send_hidden(statement, silence_s)
            else:
                self._pq.send_query(statement)
            await self._flush(silence_s)
            rows, failure = await self._receive(silence_s)
        except BaseException as error:
            self.close()
            if isinstance(error, psycopg.Error):
                raise ServerError(f"the connection was lost ({one_line(str(error))}): {UNREACHABLE_HINT}") from None
            raise
        self._is_busy = False
        if self._pq.status != ConnStatus.OK:
            self.close()
        if failure is not None:
            raise parse_server_error(failure, is_open=self.is_open)
        return rows

    async def _send_hidden(self, statement: Hidden, silence_s: float) -> None:
        """Queue a pipeline that binds the arguments and then runs the statement, in one transaction.

        The server takes locks only for the statement. That is short, and leaves in the same system call as the end of
        the pipeline, so the server does not wait for a frozen client while it holds them (rule 2).
        """
        pq = self._pq
        pq.enter_pipeline_mode()
        # In a pipeline, SET TRANSACTION and SET LOCAL would each log a warning.
        pq.send_query_params(b"SET transaction_isolation = 'read committed'", None)
        settings = b"".join([b", set_config('%b', '%b', true)" % setting for setting in statement.settings])
        pq.send_query_params(
            b"SELECT set_config('tenure.arguments', $1, true) IS NULL" + settings, [statement.arguments]
        )
        if len(statement.arguments) > MAX_COMBINED_BYTES:
            await self._flush(silence_s)
        pq.send_query_params(statement.text, None)
        pq.pipeline_sync()

    async def _flush(self, silence_s: float) -> None:
        while self._pq.flush():
            self._loop.add_writer(self._socket, self._on_socket_ready)
            try:
                await self._wait(silence_s)
            finally:
                self._loop.remove_writer(self._socket)

    async def _receive(self, silence_s: float) -> tuple[PGresult | None, PGresult | None]:
        """Return the last result set and the first error, once the transaction has ended."""
        pq, rows, failure = self._pq, None, None
        while True:
            while pq.is_busy():
                await self._wait(silence_s)
            if (result := pq.get_result()) is None:  # in a pipeline, this only ends one statement's results
                if not pq.pipeline_status or pq.status != ConnStatus.OK:
                    return rows, failure
            elif (status := result.status) == TUPLES:
                rows = result
            elif status == FAILED:
                failure = failure or result
            elif status == SYNCED:
                pq.exit_pipeline_mode()
                return rows, failure

    async def _wait(self, silence_s: float) -> None:
        if not await self._sleep.take(silence_s):
            raise Silence(f"the server has not responded for {silence_s:.0f} s: {UNREACHABLE_HINT}")
        self._pq.consume_input()

    def _on_socket_ready(self) -> None:
        if not self._sleep.end() and not self._is_busy:
            try:
                self._pq.consume_input()
            except psycopg.Error:
                self.close()


def parse_server_error(failure: PGresult, *, is_open: bool) -> ServerError:
    state, severity, text = (
        (failure.error_field(field) or b"").decode(errors="replace")
        for field in (DiagnosticField.SQLSTATE, DiagnosticField.SEVERITY_NONLOCALIZED, DiagnosticField.MESSAGE_PRIMARY)
    )
    if not state:
        return ServerError(f"the connection was lost ({one_line(failure.error_message.decode(errors='replace'))})")
    return statement_error(state, text, is_rolled_back=is_open and severity == "ERROR")


def close_inherited_socket(connection: Connection, is_intact: bool) -> None:
    """Close a forked child's copy of the socket, without ending the parent's session."""
    if connection.is_open and is_intact:
        os.close(connection._socket)
    connection.is_open = False
