"""A sandbox backend that runs the compiled store on a clock that tests can advance."""

import time

from tenure._core.clock import now_ns
from tenure._memory.backend import GroupBackend
from tenure._memory.group import Group
from tenure._process.forks import PerProcess
from tenure._store.driver import KINDS
from tenure._store.host_driver import HostDriver
from tenure._store.machine import KeyValueMachine
from tenure.config import Config
lazy from tenure._store.views.reading import View


class CompiledMachine:
    """A `Machine` that evaluates requests with the same code as a real member."""

    def __init__(self) -> None:
        self.store = KeyValueMachine()
        self._host = HostDriver(self.store)
        self._host.set_limit(Config().max_unit_bytes)
        self._host.agree(KINDS)
        self._waiting: dict[int, bytes] = {}
        self._ahead_ns = time.time_ns() - now_ns()
        self._host.set_clock(self._ahead_ns)

    def now_ms(self) -> int:
        """See `Machine`."""
        return (now_ns() + self._ahead_ns) // 1_000_000

    def advance(self, by_ms: int) -> None:
        """See `Machine`."""
        self._ahead_ns += by_ms * 1_000_000
        self._host.set_clock(self._ahead_ns)

    def catch_up(self, now_ms: int) -> dict[int, bytes]:
        """See `Machine`."""
        self._host.collect(now_ms)
        answers = {}
        while waiter_id := self._host.woken(now_ms):
            if (answer := self.offer(waiter_id, self._waiting[waiter_id], now_ms)) is not None:
                answers[waiter_id] = answer
        return answers

    def offer(self, waiter_id: int, request: bytes, now_ms: int) -> bytes | None:
        """See `Machine`."""
        self._waiting[waiter_id] = request
        answer = self._host.offer(waiter_id, request, now_ms)
        self._host.commit()
        if answer is not None:
            self.forget(waiter_id)
        return answer

    def forget(self, waiter_id: int) -> None:
        """See `Machine`."""
        if self._waiting.pop(waiter_id, None) is not None:
            self._host.forget(waiter_id)


class CompiledBackend(GroupBackend[CompiledMachine]):
    """A backend that uses the compiled store as its replica. A forked child starts with an empty store."""

    def __init__(self) -> None:
        super().__init__(PerProcess(lambda: Group(CompiledMachine())).get)

    def fence(self, deadline: float | None) -> View:
        """See `Backend`."""
        return self._reachable_group().look(lambda machine: machine.store.view)

    async def fence_async(self, deadline: float | None) -> View:
        """See `Backend`."""
        return self.fence(deadline)

    def view(self, *, leased: bool = False) -> View | None:
        """See `Backend`."""
        if not leased:
            return self.group().machine.store.view
        return None if self.outages else self.fence(None)
