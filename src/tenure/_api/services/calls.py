"""`limit`, `every` and `settings`: the part of `KeyValue` and `AsyncKeyValue` that works in the background."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, ParamSpec, TypeVar, cast

from tenure._api.commands import outcome
from tenure._api.services.background import Background
from tenure._api.services.limits import exact_decision, exact_request
from tenure._api.services.schedules import Plan
from tenure._process.forks import is_uwsgi_master, this_process
from tenure.config import check_seconds

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import timedelta, tzinfo

    from tenure._api.commands import Key
    from tenure._api.groups import Groups
    from tenure._api.services.limits import Decision, Limiter
    from tenure._api.services.schedules import Schedule
    from tenure._api.services.store_calls import StoreCalls

__all__ = ["AsyncServiceCalls", "ServiceCalls"]

M = TypeVar("M")
P = ParamSpec("P")
R = TypeVar("R")


class ServiceCalls:
    """A base of `KeyValue`."""

    _groups: Groups
    _background: Background | None = None
    _limiter: Limiter | None = None  # that of `_background`, without a call for each request

    def limit(self, key: Key, limit: int, *, per: float, exact: bool = False, timeout: float | None = None) -> Decision:
        """Count a request against a rate limit of the whole group. The result is true if the request may pass.

        Most calls are decided in this process's memory. In return, each process may let a tenth of the limit (at least
        one request) too many pass.

        Args:
            key: what is limited, such as "login:42".
            limit: how many requests may pass in one window.
            per: the length of a window in seconds. A window begins with its first request.
            exact: count at the leader, by one write for each call. The limit is then never exceeded.
            timeout: seconds to wait if the group must be asked.

        Raises:
            Timeout: the group had to be asked and did not answer.
        """
        if timeout is not None:
            check_seconds("timeout", timeout)
        limiter = None if exact else self._limiter
        if not exact and (limiter is None or not limiter.here[0]):
            limiter = self._limiter_of(key)
        if limiter is None:
            answer = self._groups.owner_of(key).send(exact_request(key, limit, per), timeout)
            return exact_decision(outcome(answer), limit)
        decision = limiter.decide_quickly(key, limit, per)
        return limiter.decide(key, limit, per, timeout) if decision is None else decision

    def every(
        self,
        every: str | timedelta,
        *,
        name: str,
        tz: str | tzinfo = "UTC",
        catch_up: bool = True,
        retry: bool = True,
        ttl: float = 10.0,
    ) -> Callable[[Callable[P, R]], Schedule[P, R]]:
        """Return a decorator that runs a function on a schedule. One of the processes that declare it starts each run.

        The function runs in a thread. It takes no argument, or a `Run`.

        Args:
            every: a time of day such as "03:00", an interval, or a cron line.
            name: identifies the schedule in the group.
            tz: the time zone of a time of day or a cron line.
            catch_up: whether the latest missed run is started late.
            retry: whether a run is started again if its process dies. Otherwise it is recorded as failed.
            ttl: seconds without contact after which the process of a run counts as dead.
        """
        self._groups.only("every")
        plan = Plan(every, name, tz, catch_up=catch_up, retry=retry, ttl=ttl)
        return lambda function: self._services().schedule(plan, function, on_loop=False)

    def settings(self, prefix: Key, model: type[M], *, timeout: float | None = None) -> M:
        """Return a read-only object whose fields follow the keys `prefix + field`.

        `model` is a dataclass or a pydantic model. `copy.copy` of the object is a plain instance that does not change.

        Raises:
            InvalidArgument: the stored values do not fit the model. Later changes that do not fit are only logged.
        """
        self._groups.only("settings")
        settings: M = self._services().settings(prefix, model, timeout)
        return settings

    def _limiter_of(self, key: Key) -> Limiter | None:
        """Returns None where no thread may send the counts. The leader then counts each request."""
        if is_uwsgi_master():
            return None
        self._limiter = limiter = self._services().limiter.get()
        return limiter

    def _services(self) -> Background:
        self._groups.check()
        with this_process().making:
            if self._background is None:
                self._background = Background(cast("StoreCalls", self))
            return self._background

    def _end_services(self, timeout_s: float | None = None) -> None:
        """The first step of closing a store."""
        if self._background is not None:
            self._background.close(timeout_s)

    async def _end_services_async(self) -> None:
        """The same, while the event loop lets scheduled coroutines finish."""
        if self._background is not None:
            await asyncio.to_thread(self._background.close)


class AsyncServiceCalls:
    """A base of `AsyncKeyValue`."""

    _store: ServiceCalls

    async def limit(
        self,
        key: Key,
        limit: int,
        *,
        per: float,
        exact: bool = False,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Decision:
        """As `KeyValue.limit`. It suspends only if the group must be asked."""
        store = self._store
        if timeout is not None:
            check_seconds("timeout", timeout)
        limiter = None if exact else store._limiter
        if not exact and (limiter is None or not limiter.here[0]):
            limiter = store._limiter_of(key)
        if limiter is None:
            answer = await store._groups.owner_of(key).send_async(exact_request(key, limit, per), timeout)
            return exact_decision(outcome(answer), limit)
        decision = limiter.decide_quickly(key, limit, per)
        return await limiter.decide_async(key, limit, per, timeout) if decision is None else decision

    def every(
        self,
        every: str | timedelta,
        *,
        name: str,
        tz: str | tzinfo = "UTC",
        catch_up: bool = True,
        retry: bool = True,
        ttl: float = 10.0,
    ) -> Callable[[Callable[P, R]], Schedule[P, R]]:
        """As `KeyValue.every`, for a coroutine function. It runs on the event loop that is running now."""
        self._store._groups.only("every")
        plan = Plan(every, name, tz, catch_up=catch_up, retry=retry, ttl=ttl)
        return lambda function: self._store._services().schedule(plan, function, on_loop=True)

    async def settings(self, prefix: Key, model: type[M], *, timeout: float | None = None) -> M:  # noqa: ASYNC109
        """As `KeyValue.settings`. Reading a field needs no `await`."""
        return await asyncio.to_thread(self._store.settings, prefix, model, timeout=timeout)
