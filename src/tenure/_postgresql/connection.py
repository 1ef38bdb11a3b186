"""`Connection`: one statement at a time, as a simple Query message, without blocking the event loop.

It keeps no state in the session, so a pooler in transaction mode works. It cancels nothing: a statement whose answer
does not come loses its connection, and its fate stays unknown.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Any

import psycopg
from psycopg.pq import ConnStatus, DiagnosticField, ExecStatus

from tenure._postgresql.troubles import UNREACHABLE, Trouble, of_statement, one_line
from tenure._process.background import background, settle
from tenure._process.clock import now_s
from tenure._process.forks import this_process

if TYPE_CHECKING:
    from psycopg.pq.abc import PGresult

    from tenure._postgresql.address import Address

__all__ = ["Connection"]

SILENCE_S = 3.0  # after which a statement is given up
BYTES_PER_S = 2 << 20  # a large statement gets more time
CONNECTING_S = 30.0
TUPLES, FAILED = int(ExecStatus.TUPLES_OK), int(ExecStatus.FATAL_ERROR)


class Connection:
    """For the loop that has made it. Its calls raise `Trouble`.

    Attributes:
        made_at: by `now_s`.
        is_open: False once it has ended, also if the server has ended it between two statements.
    """

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self.made_at = now_s()
        self.is_open = True
        self._connection = connection
        self._pq = connection.pgconn
        self._pq.nonblocking = 1
        self._socket = self._pq.socket
        self._loop = asyncio.get_running_loop()
        self._ready: asyncio.Future[bool] | None = None
        self._loop.add_reader(self._socket, self._notice)
        this_process().let_go_in_children(self, self._socket, close_copy)

    @classmethod
    async def to(cls, address: Address) -> Connection:
        """Connect in another thread, since resolving a name blocks."""
        try:
            async with asyncio.timeout(CONNECTING_S):
                return cls(await background().aside(address.connect))
        except TimeoutError:
            raise Trouble(f"no connection was made in {CONNECTING_S:g} s: {UNREACHABLE}") from None
        except RuntimeError as error:
            raise Trouble(f"no thread can be started to connect ({error}): raise the process's limits") from None

    def close(self) -> None:
        """It may be repeated."""
        if self.is_open:
            self.is_open = False
            self._loop.remove_reader(self._socket)
            self._connection.close()

    async def run(self, text: bytes, silence_s: float = SILENCE_S) -> PGresult | None:
        """Return the last result that has rows."""
        try:
            found, failure = await self._results(text, silence_s + len(text) / BYTES_PER_S)
        except BaseException as error:
            self.close()
            if isinstance(error, psycopg.Error):
                raise Trouble(f"the connection was lost ({one_line(str(error))}): {UNREACHABLE}") from None
            raise
        if self._pq.status != ConnStatus.OK:
            self.close()
        if failure is not None:
            raise trouble_of(failure, is_open=self.is_open)
        return found

    async def _results(self, text: bytes, silence_s: float) -> tuple[PGresult | None, PGresult | None]:
        pq, found, failure = self._pq, None, None
        pq.send_query(text)
        while pq.flush():
            self._loop.add_writer(self._socket, self._notice)
            try:
                await self._wait(silence_s)
            finally:
                self._loop.remove_writer(self._socket)
        while True:
            while pq.is_busy():
                await self._wait(silence_s)
            if (result := pq.get_result()) is None:
                return found, failure
            if (status := result.status) == TUPLES:
                found = result
            elif status == FAILED:
                failure = failure or result

    async def _wait(self, silence_s: float) -> None:
        self._ready = ready = self._loop.create_future()
        timer = self._loop.call_later(silence_s, settle, ready, ready.set_result, False)
        try:
            if not await ready:
                raise Trouble(f"the server has not answered for {silence_s:.0f} s: {UNREACHABLE}")
        finally:
            timer.cancel()
            self._ready = None
        self._pq.consume_input()

    def _notice(self) -> None:
        if self._ready is None:
            try:
                self._pq.consume_input()
            except psycopg.Error:
                self.close()
        elif not self._ready.done():
            self._ready.set_result(True)


def trouble_of(failure: PGresult, *, is_open: bool) -> Trouble:
    state, severity, text = (
        (failure.error_field(field) or b"").decode(errors="replace")
        for field in (DiagnosticField.SQLSTATE, DiagnosticField.SEVERITY_NONLOCALIZED, DiagnosticField.MESSAGE_PRIMARY)
    )
    if not state:
        return Trouble(f"the connection was lost ({one_line(failure.error_message.decode(errors='replace'))})")
    return of_statement(state, text, is_rolled_back=is_open and severity == "ERROR")


def close_copy(connection: Connection, is_intact: bool) -> None:
    """In a forked child. psycopg leaves a parent's connection alone."""
    if connection.is_open and is_intact:
        os.close(connection._socket)
    connection.is_open = False
