"""`Services`: manages the lifecycle of a store's rate limits, schedules and settings objects.

A server such as gunicorn may declare these services in its main process and then fork *workers*, which inherit them. A
*feed* is the `LiveSettings` that updates one *settings object* (the result of `store.settings`). A *run* is one
execution of a scheduled function.

The modules for schedules and settings are imported lazily, when the program first declares one. Rate limits have no
declaration step, so their modules are imported up front.
"""

import asyncio
import contextlib
from functools import partial
from typing import Any
lazy from collections.abc import Callable, Collection, Coroutine

from tenure._api import own_writes
from tenure._process import celery_pool, exit_hooks
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.restarts import Supervisor
from tenure._process.server_detection import call_in_workers, is_booting
from tenure._services.limits.limiter import Limiter
from tenure.config import as_seconds
from tenure.errors import Closed
lazy from tenure._api.backend import Backend
lazy from tenure._api.groups import Groups
lazy from tenure._services.schedules.plans import Plan
lazy from tenure._services.schedules.scheduler import Schedule, Scheduler
lazy from tenure._services.settings.live import LiveSettings, Stored
lazy from tenure.config import Duration

RUNS_S = 10.0  # how long `close` waits for scheduled runs
COUNTS_S = 1.0  # how long `close` waits to flush rate-limit counts
START_S = 2.0  # how long a new settings object waits for the group
OUTAGE_LOAD_TIMEOUT_S = 0.2  # the shorter wait for further settings objects during the same outage
MONKEY_PATCH_WAIT_S = 1.5  # time allowed for gevent to monkey-patch a new gunicorn worker

in_use: set[Services] = set()


class Services:
    """Holds a store's rate limiter, scheduler and settings objects. Created on first use, and thread-safe.

    This object keeps the store open until `close` is called or the program exits.

    Attributes:
        declared: the latest schedule declared under each name, including those that this process does not run.
    """

    def __init__(self, groups: Groups, store: object) -> None:
        """Keep a reference to `store`, solely to prevent it from being garbage collected."""
        self._groups = groups
        self._store = store
        self._for_workers: dict[str, Any] = {}
        self._scheduler = PerProcess(self._new_scheduler)
        self._feeds: dict[tuple[bytes, int, bool, bool], LiveSettings] = {}
        self._outage_until = 0.0
        self._has_waited_until = 0.0  # until then, an asyncio declaration does not wait out the same outage again
        self.declared: dict[str, Schedule[Any, Any]] = {}
        self.limiter = PerProcess(self._new_limiter)
        self._is_closed = False

    def used(self) -> Services:
        """Register these services to be stopped at program exit, and return `self`.

        This is separate from `__init__` so that, if two threads race to create a `Services`, only the winner's is
        registered.
        """
        if not self._is_closed:
            in_use.add(self)
        return self

    def _new_scheduler(self) -> Scheduler:
        from tenure._services.schedules.scheduler import Scheduler

        return Scheduler(self._groups, self._for_workers)

    def _new_limiter(self) -> Limiter:
        exit_hooks.install_exit_hooks()
        return Limiter(self._groups.only("limit"))

    def schedule[**P, R](
        self, plan: Plan, function: Callable[P, R], *, on_loop: bool, take_part: bool
    ) -> Schedule[P, R]:
        """Create and return a `Schedule` for `function`. With `take_part`, also start it in this process."""
        from tenure._process.supervision import report_to_parent
        from tenure._services.schedules.origins import origin_of_caller
        from tenure._services.schedules.scheduler import Schedule, runnable_schedule_names

        schedule = Schedule(self._scheduler.get, plan, function, on_loop=on_loop, origin=origin_of_caller())
        # The parent process may be waiting for our list of schedules, so send it even if we will not run this one.
        report_to_parent(runnable_schedule_names)
        register_worker_hook()
        if take_part:
            schedule.start()
        self.declared[plan.name] = schedule
        return schedule

    def started_schedules(self) -> list[str]:
        """Return the names of the schedules that were started in this process and not stopped."""
        return [] if (scheduler := self._scheduler.get_if_created()) is None else scheduler.started()

    def settings(self, prefix: bytes, model: type, timeout: Duration | None, *, strict: bool, copy: bool) -> Any:
        """Return the settings object for a prefix and a model. Repeated calls share one object."""
        # Key by `id`, since an invalid `model` may be unhashable. The feed keeps the model alive, so its id is not
        # reused.
        name = (prefix, id(model), strict, copy)
        if (feed := self._feeds.get(name)) is None:
            feed, read = self._new_feed(prefix, model, timeout, strict=strict, copy=copy)
            feed = self._register_feed(name, feed, background().run(read))
        return feed.proxy

    async def settings_async(
        self,
        prefix: bytes,
        model: type,
        timeout: Duration | None,  # noqa: ASYNC109
        *,
        strict: bool,
        copy: bool,
    ) -> Any:
        """The asyncio version of `settings`."""
        name = (prefix, id(model), strict, copy)
        if (feed := self._feeds.get(name)) is None:
            if timeout is None and not strict and now_s() < self._has_waited_until:
                timeout, self._has_waited_until = OUTAGE_LOAD_TIMEOUT_S, now_s() + START_S
            feed, read = self._new_feed(prefix, model, timeout, strict=strict, copy=copy)
            feed = self._register_feed(name, feed, await background().run_async(read))
        if timeout is None and not await feed.await_first_values():
            self._has_waited_until = now_s() + START_S
        return feed.proxy

    def _new_feed(
        self, prefix: bytes, model: type, timeout: Duration | None, *, strict: bool, copy: bool
    ) -> tuple[LiveSettings, Callable[[], Coroutine[Any, Any, Stored]]]:
        from tenure._services.settings.live import LiveSettings

        feed = LiveSettings(self._groups, prefix, model, register_worker_hook, strict=strict, copy=copy)
        feed.attach()
        default_s = None if strict else OUTAGE_LOAD_TIMEOUT_S if now_s() < self._outage_until else START_S
        timeout_s = default_s if timeout is None else as_seconds("timeout", timeout)
        return feed, partial(feed.read_initial_values, timeout_s, is_final=timeout is not None)

    def _register_feed(self, name: tuple[bytes, int, bool, bool], feed: LiveSettings, stored: Stored) -> LiveSettings:
        self._outage_until = 0.0 if stored.outage is None else now_s() + START_S
        if stored.outage is None:
            self._has_waited_until = 0.0
        feed.begin(stored)
        own_writes.add(feed)  # register before publishing the feed, in case the caller is interrupted
        if (first := self._feeds.setdefault(name, feed)) is feed:
            feed.start()
        else:
            own_writes.remove(feed)
        return first

    def feeds(self) -> list[LiveSettings]:
        """Return the feeds of all settings objects."""
        return list(dict(self._feeds).values())

    def begin_in_worker(self) -> None:
        """Resume the main process's schedules and settings callbacks in a new worker. Does not block."""
        self._inherit_schedules()
        if self._scheduler.get_if_created() or any(feed.has_callbacks() for feed in self._feeds.values()):
            background().start(lambda: Supervisor("starting schedules").run_async(self._resume_later))

    def begin_serving(self) -> None:
        """Start the schedules, once a framework has detected that this process is a server or worker."""
        self._inherit_schedules()
        self.resume()

    def _inherit_schedules(self) -> None:
        if self._for_workers:
            exit_hooks.install_exit_hooks()
            self._scheduler.get().add_inherited()

    async def _resume_later(self) -> None:
        await asyncio.sleep(0 if celery_pool.is_child else MONKEY_PATCH_WAIT_S)
        while is_booting():  # noqa: ASYNC110 - if gevent patches us mid-call, the new greenlet never runs
            await asyncio.sleep(MONKEY_PATCH_WAIT_S / 10)
        await background().hosted("tenure-start", self.resume)

    def resume(self) -> None:
        """Start the schedules and callbacks that were declared before this process could run them."""
        with contextlib.suppress(Closed):
            if (scheduler := self._scheduler.get_if_created()) is not None:
                scheduler.start_inherited()
            for feed in dict(self._feeds).values():
                if feed.has_callbacks():
                    feed.follow_here()

    def pause_runs(self) -> None:
        """Ask the runs in progress to return, and wait up to `RUNS_S` for them. The schedules stay active."""
        if (scheduler := self._scheduler.get_if_created()) is not None:
            scheduler.pause(RUNS_S)

    def stop_schedules(self) -> None:
        """Stop starting scheduled runs, and ask those in progress to return. Does not wait."""
        if (scheduler := self._scheduler.get_if_created()) is not None:
            scheduler.stop_all()

    def finish_runs(self, timeout_s: float | None = None) -> None:
        """Stop all schedules, and wait up to `timeout_s` (by default `RUNS_S`) for the runs in progress."""
        if (scheduler := self._scheduler.get_if_created()) is not None:
            scheduler.close(RUNS_S if timeout_s is None else timeout_s)

    def send_counts(self, timeout_s: float | None = None) -> None:
        """Flush pending rate-limit counts and stop the limiter."""
        if (limiter := self.limiter.get_if_created()) is not None:
            limiter.close(COUNTS_S if timeout_s is None else min(timeout_s, COUNTS_S))

    def close(self, timeout_s: float | None = None) -> None:
        """Stop the schedules and the limiter before the store closes. Settings keep updating until the store closes."""
        if not self._is_closed:
            self._is_closed = True
            in_use.discard(self)
            self.finish_runs(timeout_s)
            self.send_counts(timeout_s)
            for feed in dict(self._feeds).values():
                own_writes.remove(feed)


def feeds_over(backends: Collection[Backend]) -> list[LiveSettings]:
    """Return the feeds of this process that were declared on a store with several groups, given its groups."""
    routed = [services for services in in_use.copy() if len(services._groups.backends) > 1]
    return [feed for services in routed if services._groups.backends[0] in backends for feed in services.feeds()]


def for_all_services(step: Callable[[Services], object]) -> None:
    for services in in_use.copy():
        step(services)


def register_worker_hook() -> None:
    call_in_workers(begin_in_worker)


begin_in_worker = partial(for_all_services, Services.begin_in_worker)
exit_hooks.pause_steps.append(partial(for_all_services, Services.pause_runs))
# Stop everything before waiting for runs.
exit_hooks.finish_steps.append(partial(for_all_services, Services.stop_schedules))
exit_hooks.finish_steps.append(partial(for_all_services, Services.finish_runs))
exit_hooks.release_steps.append(partial(for_all_services, Services.send_counts))
