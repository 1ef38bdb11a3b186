"""`every` and `settings`: the part of `KeyValue` and `AsyncKeyValue` that works in the background.

A store's *services* are its rate limits, schedules and settings objects. The *group* is the store's Raft group.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from tenure._api.commands import key_bytes
from tenure._api.locks.blocks import Caller
from tenure._api.locks.renewals import BLOCKS_S, give_back_all, has_acquisitions
from tenure._api.services.registry import Services

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import tzinfo

    from tenure._api.commands import Key
    from tenure._api.groups import Groups
    from tenure._api.schedules.scheduler import Schedule
    from tenure.config import Duration

__all__ = ["AsyncServiceCalls", "ServiceCalls"]

M = TypeVar("M")
P = ParamSpec("P")
R = TypeVar("R")


class ServiceCalls:
    """Provides `every` and `settings` to `KeyValue`, and ends the services when the store closes."""

    _groups: Groups
    _background: Services | None = None

    def every(
        self,
        every: str | Duration,
        *,
        name: str,
        tz: str | tzinfo = "UTC",
        catch_up: bool = True,
        retry: bool = True,
        ttl: Duration = 10.0,
        time_limit: Duration | None = None,
        take_part: bool = True,
    ) -> Callable[[Callable[P, R]], Schedule[P, R]]:
        """Return a decorator that runs a function on a schedule, in a thread.

        Of all processes that declare the schedule, one starts each run. The function takes no argument, or a `Run`. The
        decorator returns a `Schedule`.

        Args:
            every: a time of day such as "03:00", an interval in seconds or as a `timedelta`, a cron line, or a name
                such as "@daily". Cron lines need the extra `cron`.
            name: identifies the schedule in the group; 1 to 200 bytes.
            tz: the time zone of a time of day or a cron line.
            catch_up: whether the latest missed run is started late.
            retry: whether a run is started again if its process dies, up to five attempts. Otherwise it is recorded as
                failed.
            ttl: seconds without contact after which the process of a run counts as dead.
            time_limit: seconds after which a run counts as failed and is asked to stop, and the next one may begin;
                None: no limit.
            take_part: whether this process may start runs. If not, it can still query the schedule, and call
                `Schedule.start` later.

        Raises:
            InvalidArgument: an argument is not valid, or this process already takes part in a schedule of this name.
        """
        from tenure._api.schedules.plans import Plan

        self._groups.only("every")
        plan = Plan(every, name, tz, catch_up=catch_up, retry=retry, ttl=ttl, time_limit=time_limit)
        return lambda function: self._services().schedule(plan, function, on_loop=False, take_part=take_part)

    def settings(
        self, prefix: Key, model: type[M], *, timeout: Duration | None = None, strict: bool = False, copy: bool = True
    ) -> M:
        """Return a read-only object whose fields follow the keys `prefix + field`.

        A value that does not fit is reported, and its field keeps its last valid value or its default. `copy.copy` of
        the object is a plain instance that does not change. `tenure.feed_of` tells whether the object is current.

        Args:
            prefix: the beginning of the keys.
            model: a dataclass or a pydantic model.
            timeout: seconds to wait for the group; None: 2 s. After that, the fields come from the local copy of the
                store, which may be out of date, or from their defaults.
            strict: raise if, at this call, the group does not answer or a value does not fit. A bad value that is
                written later keeps all fields from changing.
            copy: whether each read of a list, set, dict or nested model returns a copy. With False, a read takes the
                same time whatever the size, but all readers share the value and must not change it.

        Raises:
            InvalidArgument: a field has neither a default nor a valid value.
            Timeout: the group does not answer, and this process knows no value for a field without a default.
        """
        self._groups.check_settings(key_bytes(prefix))
        settings: M = self._services().settings(key_bytes(prefix), model, timeout, strict=strict, copy=copy)
        return settings

    def _services(self) -> Services:
        self._groups.check()
        services: Services = self._background or vars(self).setdefault("_background", Services(self._groups, self))
        return services.used()

    def _end_services(self, timeout_s: float | None = None, caller: Caller | None = None) -> None:
        """Stop the services and release this process's locks. This is the first step of closing a store."""
        if self._background is not None:
            self._background.close(timeout_s)
        blocks_s = BLOCKS_S if timeout_s is None else min(timeout_s, BLOCKS_S)
        give_back_all(self._groups.backends, caller, blocks_s, timeout_s=timeout_s)

    async def _end_services_async(self) -> None:
        """Run `_end_services` in a thread, so that scheduled coroutines and tasks that hold locks can finish."""
        if self._background is not None or has_acquisitions(self._groups.backends):
            await asyncio.to_thread(self._end_services, None, Caller())


class AsyncServiceCalls:
    """Provides `every` and `settings` to `AsyncKeyValue`."""

    _store: ServiceCalls

    def every(
        self,
        every: str | Duration,
        *,
        name: str,
        tz: str | tzinfo = "UTC",
        catch_up: bool = True,
        retry: bool = True,
        ttl: Duration = 10.0,
        time_limit: Duration | None = None,
        take_part: bool = True,
    ) -> Callable[[Callable[P, R]], Schedule[P, R]]:
        """Return a decorator that runs a coroutine function on a schedule, on the event loop that is running now.

        See `KeyValue.every`.
        """
        from tenure._api.schedules.plans import Plan

        self._store._groups.only("every")
        plan = Plan(every, name, tz, catch_up=catch_up, retry=retry, ttl=ttl, time_limit=time_limit)
        return lambda function: self._store._services().schedule(plan, function, on_loop=True, take_part=take_part)

    async def settings(
        self,
        prefix: Key,
        model: type[M],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
        strict: bool = False,
        copy: bool = True,
    ) -> M:
        """Return a read-only object whose fields follow the keys `prefix + field`. Reading a field needs no `await`.

        See `KeyValue.settings`.
        """
        self._store._groups.check_settings(key_bytes(prefix))
        services = self._store._services()
        settings: M = await services.settings_async(key_bytes(prefix), model, timeout, strict=strict, copy=copy)
        return settings
