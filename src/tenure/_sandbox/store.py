"""The store that `tenure.open` returns in a sandbox. Its services use the sandbox's clock."""

lazy from collections.abc import Awaitable, Callable

from tenure._keyvalue.without_copy import AsyncWithoutCopy, refusing_async
from tenure._process.forks import PerProcess
from tenure._services.registry import Services
from tenure._services.schedules.scheduler import Schedule
from tenure.store import WithoutMember
lazy from tenure._api.backend import Backend
lazy from tenure._api.commands import Key
lazy from tenure._api.groups import Groups
lazy from tenure._api.transactions import Transaction
lazy from tenure._keyvalue import AsyncKeyValue
lazy from tenure._sandbox.jobs import DrivenScheduler
lazy from tenure._services.locks.blocks import Caller
lazy from tenure._services.schedules.plans import Plan
lazy from tenure.config import Duration

NO_MEMBER_ERROR = "a sandbox store has no `{}`: for real members, use `tenure.testing.Cluster`"


class SandboxServices(Services):
    """Services that register every schedule, even one that is not started, so that a test can run it by name."""

    def __init__(self, groups: Groups, store: object, scheduler: DrivenScheduler) -> None:
        super().__init__(groups, store)
        self._driven_scheduler = scheduler
        self._scheduler = PerProcess(lambda: scheduler)

    def schedule[**P, R](
        self, plan: Plan, function: Callable[P, R], *, on_loop: bool, take_part: bool
    ) -> Schedule[P, R]:
        """See `Services`."""
        schedule = Schedule(self._scheduler.get, plan, function, on_loop=on_loop)
        self._driven_scheduler.declare(plan, schedule._call)
        if take_part:
            schedule.start()
        return schedule


class AsyncLikeConnection(AsyncWithoutCopy):
    """The asyncio API of a sandbox that refuses what a store from `tenure.connect` refuses."""

    async def run[T](
        self,
        function: Callable[[Transaction], T | Awaitable[T]],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> T:
        """See `KeyValue.run`. `function` must not be a coroutine function."""
        return await super().run(refusing_async(function), timeout=timeout)


class SandboxStore(WithoutMember):
    """A store that ignores `close`, so that an application's shutdown code cannot break the next test."""

    _background: SandboxServices
    _no_member = NO_MEMBER_ERROR
    _imitates_connection = False

    def __init__(self, backend: Backend, scheduler: DrivenScheduler) -> None:
        self._take_ownership(backend)
        self._background = SandboxServices(self._groups, self, scheduler)

    def _new_aio(self) -> AsyncKeyValue:
        return AsyncLikeConnection(self) if self._imitates_connection else super()._new_aio()

    def _limiter_of(self, key: Key) -> None:
        """Disable the local limiter so that limits are exact.

        The local limiter would use the real clock, and carry its state over from one test to the next.
        """

    def _end_services(self, timeout_s: float | None = None, caller: Caller | None = None) -> None:
        pass

    def __repr__(self) -> str:
        return "<Store of the sandbox>"
