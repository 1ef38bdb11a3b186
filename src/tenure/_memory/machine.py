"""`PlainMachine`: evaluates requests of all three languages against a `State`. One thread at a time."""

from __future__ import annotations

import time

from tenure._api.codec_python import LOCK, REDIS, TRANSACTION
from tenure._memory.commands import run_command
from tenure._memory.locks import Grant, LockRequest, dismiss_process, evaluate_lock
from tenure._memory.state import LOCKS, State
from tenure._memory.transactions import commit
from tenure._memory.wire import Reader
from tenure._process.clock import now_s

__all__ = ["PlainMachine"]

NEVER_WAIT = {REDIS: run_command, TRANSACTION: commit}


class PlainMachine:
    """A `Machine`. Its time begins at the wall clock's, and never goes back."""

    def __init__(self) -> None:
        self.state = State()
        self._waiting: dict[int, LockRequest] = {}  # by ticket, in order of arrival
        self._ahead_ms = time.time() * 1000 - now_s() * 1000

    def now_ms(self) -> int:
        """See `Machine`."""
        return int(now_s() * 1000 + self._ahead_ms)

    def advance(self, by_ms: int) -> None:
        """See `Machine`."""
        self._ahead_ms += by_ms

    def offer(self, ticket: int, request: bytes, now_ms: int) -> bytes | None:
        """See `Machine`."""
        self.state.begin(now_ms)
        fields = Reader(request)
        if (language := fields.number()) != LOCK:
            return NEVER_WAIT[language](self.state, fields)
        asked = LockRequest.read(fields, now_ms)
        if (answer := evaluate_lock(self.state, asked, self._waiting.values())) is None:
            self._waiting[ticket] = asked
        return answer

    def catch_up(self, now_ms: int) -> dict[int, bytes]:
        """See `Machine`."""
        self.state.begin(now_ms)
        for database, name, item in self.state.drop_expired():
            if database == LOCKS:
                dismiss_process(name, Grant.decode(item.value), self._waiting.values())
        answers = {}
        for ticket, asked in list(self._waiting.items()):
            self.state.begin(now_ms)
            if (answer := evaluate_lock(self.state, asked, ())) is not None:
                answers[ticket] = answer
                self.forget(ticket)
        return answers

    def forget(self, ticket: int) -> None:
        """See `Machine`."""
        self._waiting.pop(ticket, None)
