"""`MergedSubscription`: one subscription for each group of a store, read as one.

The changes of a group keep their order. The groups alternate, one write at a time. There is no order between groups,
because they have no common log or clock.
"""

from typing import Self

from tenure._api.changes import Change
from tenure._api.versions import FOREIGN, UNKNOWN, store_cursor, store_version
from tenure._process.forks import this_process
from tenure._process.greenlets import unpatched
from tenure._process.signals import under_lock
from tenure._process.waiting import Notifier
lazy from tenure._api.changes import Position
lazy from tenure._api.watching.watchers import Subscription
lazy from tenure.errors import TenureError


class GroupChange(Change):
    """A change in one of several groups. Its version is the same in every watch, but its `place` is not."""

    place: Position = FOREIGN  # a copy from `_replace` has no cursor


class MergedSubscription:
    """Has the interface that the consumer of a `Subscription` uses. Thread-safe."""

    delay: TenureError | None = None  # only a store in PostgreSQL has delays

    def __init__(self, parts: dict[int, Subscription], positions: list[Position]) -> None:
        """`parts` has the groups that may own a watched key, by number. `positions` has a cursor for every group."""
        self._parts, self._positions = parts, positions
        self._last = (-1, UNKNOWN)  # the group and the version of the change that was taken last
        self._lock = unpatched("_thread", "RLock")()
        self.here, self.notifier = this_process().here, Notifier()
        for part in parts.values():
            part.notifier = self.notifier

    @property
    def error(self) -> Exception | None:
        """Why a group's subscription has ended, once the changes before that error have been taken."""
        for part in self._parts.values():
            if (error := part.error) is not None and not part.queue:
                return error
        return None

    @property
    def has_cursor(self) -> bool:
        """Whether every group has reported the version from which to start."""
        return all(part.has_cursor for part in self._parts.values())

    @property
    def confirmed_at(self) -> float:
        """When all groups were last known to be up to date."""
        return min(part.confirmed_at for part in self._parts.values())

    def is_started(self) -> bool:
        """See `Subscription`."""
        return self.error is not None or all(part.is_started() for part in self._parts.values())

    def start(self) -> None:
        """See `Subscription`."""
        for part in self._parts.values():
            part.start()

    def close(self) -> None:
        """See `Subscription`."""
        for part in self._parts.values():
            part.close()

    def fail(self, error: Exception) -> None:
        """See `Subscription`."""
        for part in self._parts.values():
            part.fail(error)

    def copy(self) -> Self:
        """See `Subscription`."""
        return type(self)({number: part.copy() for number, part in self._parts.items()}, self._positions)

    def has_news(self) -> bool:
        """See `Subscription`."""
        news = [part.has_news() for part in self._parts.values()]  # asks all, since that resumes a paused one
        return any(news) and self.is_started()

    def place(self) -> Position:
        """See `Subscription`."""
        return store_cursor(under_lock(self._lock, self._current_positions))

    def take(self) -> Change:
        """Remove and return the next change. Raises `IndexError` if there is none."""
        if not (self.has_news() and self.has_cursor):
            raise IndexError
        return under_lock(self._lock, self._take)

    def _current_positions(self) -> list[Position]:
        """Return each group's cursor. That of a quiet group advances too, or its journal would soon forget it."""
        positions = list(self._positions)
        for number, part in self._parts.items():
            positions[number] = max(positions[number], part.place())
        return positions

    def _next_group(self) -> int:
        """Finish the last write, and then move on. A busy group must hide neither another's changes nor its error."""
        parts, (last, version) = self._parts, self._last
        if last in parts and parts[last].queue and parts[last].queue[0].version == version:
            return last
        queued = [number for number, part in parts.items() if part.queue] if self.error is None else []
        return next((number for number in queued if number > last), queued[0])

    def _take(self) -> Change:
        part = self._parts[number := self._next_group()]
        head, positions = part.queue[0], self._current_positions()
        positions[number] = head.place
        versions = [UNKNOWN] * len(positions)
        versions[number] = head.version
        change = GroupChange(head.key, head.value, store_version(versions), head.number)
        change.place = store_cursor(positions)
        part.take()  # last, so that an interruption before this line loses nothing
        self._positions, self._last = positions, (number, head.version)
        return change
