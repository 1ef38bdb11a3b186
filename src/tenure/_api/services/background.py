"""`Background`: the limits, schedules and settings objects of one store, and how they end with it."""

from __future__ import annotations

import atexit
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from tenure._api.commands import key_bytes
from tenure._api.services.limits import Limiter
from tenure._api.services.schedules import Schedule, Scheduler
from tenure._api.services.settings import Feed
from tenure._process.forks import PerProcess

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._api.commands import Key
    from tenure._api.services.schedules import Plan
    from tenure._api.services.store_calls import StoreCalls

__all__ = ["Background", "close_all"]

P = ParamSpec("P")
R = TypeVar("R")

RUNS_S = 10.0  # for which `close` waits for scheduled runs
COUNTS_S = 1.0  # ... and for the last write of the limits

in_use: set[Background] = set()


class Background:
    """A store makes it on first use. It keeps the store open until `close` or the end of the program. Any thread."""

    def __init__(self, store: StoreCalls) -> None:
        self._store = store
        self._scheduler = PerProcess(lambda: Scheduler(store))
        self._feeds: dict[tuple[bytes, int], Feed] = {}
        self.limiter = PerProcess(lambda: Limiter(store._groups.only("limit")))
        in_use.add(self)
        atexit.unregister(close_all)
        atexit.register(close_all)  # later than the member's own handler, so it runs while the member still works

    def schedule(self, plan: Plan, function: Callable[P, R], *, on_loop: bool) -> Schedule[P, R]:
        """Start a schedule in this process."""
        schedule = Schedule(self._scheduler.get, plan, function, on_loop=on_loop)
        schedule.start()
        return schedule

    def settings(self, prefix: Key, model: type, timeout_s: float | None) -> Any:
        """The settings object for a prefix and a model. Repeated calls share one object and one thread."""
        name = (key_bytes(prefix), id(model))  # a wrong argument may not be hashable; the feed keeps the model alive
        feed = self._feeds.get(name) or self._feeds.setdefault(name, Feed(self._store, name[0], model))
        feed.start(timeout_s)
        return feed.proxy

    def close(self, timeout_s: float | None = None) -> None:
        """Finish what needs the open store. The threads of settings end with their `watch`."""
        if self not in in_use:
            return
        in_use.discard(self)
        wait_s = RUNS_S if timeout_s is None else timeout_s
        self._scheduler.get().close(wait_s)
        self.limiter.get().close(min(wait_s, COUNTS_S))


def close_all() -> None:
    """End the background work of all stores, at the end of the program."""
    for one in in_use.copy():
        one.close()
