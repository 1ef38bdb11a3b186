"""`Group`: a store without a log, a thread or a socket. The caller's thread evaluates each request under one lock."""

import itertools
import threading
from contextlib import contextmanager
from typing import Protocol
lazy from collections.abc import Callable, Iterator

from tenure._process.signals import under_lock
from tenure._process.waiting import Notifier


class Machine(Protocol):
    """The interface to the pure-Python or compiled state machine. Waiter ids identify requests that wait for a lock."""

    def now_ms(self) -> int:
        """Return the current time on the group's clock."""

    def advance(self, by_ms: int) -> None:
        """Advance the group's clock."""

    def catch_up(self, now_ms: int) -> dict[int, bytes]:
        """Remove expired keys and locks. Return the answers of the waiting requests that are now done, by waiter id."""

    def offer(self, waiter_id: int, request: bytes, now_ms: int) -> bytes | None:
        """Evaluate a request and return its answer, or None if it has to wait. Call `catch_up(now_ms)` first."""

    def forget(self, waiter_id: int) -> None:
        """Cancel a request if it is still waiting."""


class Group[M: Machine]:
    """A thread-safe wrapper around a `Machine`. Waiting callers are notified when their requests are answered."""

    def __init__(self, machine: M) -> None:
        self.machine = machine
        self.answers: dict[int, bytes] = {}
        self.notifiers: dict[int, Notifier] = {}
        self._lock = threading.RLock()
        self._waiter_ids = itertools.count(1)

    def look[T](self, function: Callable[[M], T]) -> T:
        """Bring the machine up to date and call `function` with it, while holding the lock."""

        def caught_up() -> T:
            self._catch_up(self.machine.now_ms())
            return function(self.machine)

        return under_lock(self._lock, caught_up)

    def catch_up(self) -> None:
        """Remove expired keys and locks, and answer any waiting requests that are now done."""
        self.look(lambda _: None)

    def advance(self, by_ms: int) -> None:
        """Advance the group's clock."""
        self.look(lambda machine: machine.advance(by_ms))
        self.catch_up()

    @contextmanager
    def asking(self, request: bytes) -> Iterator[int]:
        """Submit `request` and yield its waiter id. The answer appears in `answers[waiter_id]` once it is ready."""
        waiter_id = next(self._waiter_ids)
        try:
            self.notifiers[waiter_id] = Notifier()
            under_lock(self._lock, self._offer, waiter_id, request)
            yield waiter_id
        finally:
            under_lock(self._lock, self.machine.forget, waiter_id)
            self.answers.pop(waiter_id, None)
            self.notifiers.pop(waiter_id, None)

    def _offer(self, waiter_id: int, request: bytes) -> None:
        self._catch_up(now_ms := self.machine.now_ms())
        if (answer := self.machine.offer(waiter_id, request, now_ms)) is not None:
            self.answers[waiter_id] = answer
        self._catch_up(now_ms)

    def _catch_up(self, now_ms: int) -> None:
        answers = self.machine.catch_up(now_ms)
        self.answers.update(answers)
        for waiter_id in answers:
            if (notifier := self.notifiers.get(waiter_id)) is not None:
                notifier.notify()
