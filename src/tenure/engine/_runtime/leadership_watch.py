"""Notifies callbacks, in order, when a member gains or loses leadership.

The events thread invokes the callbacks on each change. If the member is already the leader, `add` also invokes the new
callback directly. A per-callback lock ensures that calls never overlap and that True and False alternate.
"""

lazy from collections.abc import Callable

from tenure._process.fork_gate import get_logger
from tenure._process.mutex import new_mutex

logger = get_logger("tenure.engine")


class Watcher:
    """A callback and the last value passed to it."""

    def __init__(self, callback: Callable[[bool], object]) -> None:
        self.callback = callback
        self.lock = new_mutex()
        self.leads = False


class LeadershipWatch:
    """A registry of leadership callbacks. `add` is thread-safe; only the events thread may call `update`."""

    def __init__(self) -> None:
        self._leads = False
        self._watchers: dict[Watcher, None] = {}  # in the order of registration

    def add(self, callback: Callable[[bool], object]) -> Callable[[], None]:
        """Register a callback, and call it now if this member is the leader. Returns a function that unregisters it."""
        watcher = Watcher(callback)
        self._watchers[watcher] = None
        self._report(watcher)
        return lambda: self._watchers.pop(watcher, None)

    def update(self, leads: bool) -> None:
        """Record whether this member is the leader, and call each callback that last saw a different value."""
        self._leads = leads
        for watcher in list(self._watchers):
            self._report(watcher)

    def _report(self, watcher: Watcher) -> None:
        with watcher.lock:
            leads = self._leads
            if watcher.leads == leads or watcher not in self._watchers:
                return
            watcher.leads = leads
            try:
                watcher.callback(leads)
            except Exception:
                logger.exception("a leadership change callback raised an exception")
