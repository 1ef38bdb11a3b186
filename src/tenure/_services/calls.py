"""The methods of `KeyValue` and `AsyncKeyValue` that start background work: `every` and `settings`.

A store's *services* are its rate limits, schedules and settings objects.
"""

lazy from collections.abc import Callable
lazy from datetime import tzinfo

from tenure._api.commands import key_bytes
from tenure._process.shielding import shielded_in_new_thread
from tenure._services.locks.blocks import Caller
from tenure._services.locks.renewals import BLOCKS_S, give_back_all, has_acquisitions
from tenure._services.registry import Services
lazy from tenure._api.commands import Key
lazy from tenure._api.groups import Groups
lazy from tenure._services.schedules.scheduler import Schedule
lazy from tenure.config import Duration


class ServiceCalls:
    """The mixin that adds `every` and `settings` to `KeyValue`, and stops the services when the store closes."""

    _groups: Groups
    _background: Services | None = None

    def every[**P, R](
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

        Each run is started by only one of the processes that declare the schedule. The function must take either no
        arguments or a `Run`. The decorator returns a `Schedule`.

        Args:
            every: a time of day such as "03:00", an interval in seconds or as a `timedelta`, a cron expression, or a
                name such as "@daily". Cron expressions require the `cron` extra.
            name: identifies the schedule in the store; 1 to 200 bytes.
            tz: the time zone for a time of day or cron expression.
            catch_up: whether to make up for the most recent missed run.
            retry: whether to restart a run if its process dies, up to a total of five attempts. If False, such a run is
                recorded as failed.
            ttl: how many seconds the process executing a run may be unresponsive before it is presumed dead.
            time_limit: seconds after which a run is considered failed and asked to stop, allowing the next one to
                start. There is no limit by default.
            take_part: whether this process may start runs. If not, it can still query the schedule, and call
                `Schedule.start` later.

        Raises:
            InvalidArgument: an argument is not valid, or this process already takes part in a schedule of this name.
        """
        from tenure._services.schedules.plans import Plan

        plan = Plan(every, name, tz, catch_up=catch_up, retry=retry, ttl=ttl, time_limit=time_limit)
        return lambda function: self._services().schedule(plan, function, on_loop=False, take_part=take_part)

    def settings[M](
        self, prefix: Key, model: type[M], *, timeout: Duration | None = None, strict: bool = False, copy: bool = True
    ) -> M:
        """Return a read-only object whose fields are kept in sync with the keys `prefix + field`.

        If a stored value is invalid, the problem is reported and the field keeps its last valid value. If it has none,
        reading it raises `InvalidArgument`, or `Timeout` as long as an outage hides whether a value is stored.
        Use `copy.copy` to get a plain instance that does not change, and `tenure.feed_of` to check whether the object
        is up to date.

        Args:
            prefix: the common prefix of the keys.
            model: a dataclass or a pydantic model.
            timeout: seconds to wait for the group, 2 by default. After that, the fields come from the local copy of the
                store, which may be out of date. Without such a copy, reads wait for the group until the store's own
                timeout has passed too, unless you pass `timeout`.
            strict: if True, raise an error if the group does not respond or a stored value is invalid. If an invalid
                value is written later, no fields are updated until it is fixed.
            copy: whether reading a list, set, dict or nested model returns a copy. If False, reads take constant time,
                but all readers share the value and must not modify it.

        Raises:
            InvalidArgument: `model` is not supported, or `strict` is true and a value is invalid or missing.
            Timeout: `strict` is true, and the group did not answer.
        """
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

    async def _end_services_async(self, close: Callable[[], None]) -> None:
        """Run `_end_services` in a thread, so that scheduled coroutines and tasks that hold locks can finish.

        If the caller is cancelled, that thread goes on to call `close`.
        """
        if self._background is not None or has_acquisitions(self._groups.backends):
            await shielded_in_new_thread(self._end_services, None, Caller(), if_cancelled=close)


class AsyncServiceCalls:
    """The mixin that adds `every` and `settings` to `AsyncKeyValue`."""

    _store: ServiceCalls

    def every[**P, R](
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
        """Return a decorator that runs a coroutine function on a schedule, on the current event loop.

        See `KeyValue.every`.
        """
        from tenure._services.schedules.plans import Plan

        plan = Plan(every, name, tz, catch_up=catch_up, retry=retry, ttl=ttl, time_limit=time_limit)
        return lambda function: self._store._services().schedule(plan, function, on_loop=True, take_part=take_part)

    async def settings[M](
        self,
        prefix: Key,
        model: type[M],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
        strict: bool = False,
        copy: bool = True,
    ) -> M:
        """Return a read-only object that is kept in sync with the keys `prefix + field`. Read it without `await`.

        Reads never wait for the group. In an outage, this call waits in their place. See `KeyValue.settings`.
        """
        services = self._store._services()
        settings: M = await services.settings_async(key_bytes(prefix), model, timeout, strict=strict, copy=copy)
        return settings
