"""`WatchedPrefixes`: what one reader of changes asks for. Background thread only.

Adding or removing a prefix costs the same beside any number of others. So the range around them never shrinks, and
the leader may be asked for prefixes that were removed. Both only let a page have other keys, too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._api.changes import range_around
from tenure._api.codec import watching
from tenure._api.watching.coarsening import coarsened

if TYPE_CHECKING:
    from collections.abc import Collection

    from tenure._store.reading import View
    from tenure._store.watching import Interest

__all__ = ["WatchedPrefixes"]


class WatchedPrefixes:
    """A set of prefixes.

    Attributes:
        first, end: a range that has all their keys, as `range_around` returns it.
        interest: has the member of the current replica wake this process for them.
    """

    def __init__(self, prefix: bytes) -> None:
        self.first, self.end = range_around([prefix])
        self.interest: Interest | None = None
        self._all = {prefix}
        self._covering: Collection[bytes] = ()
        self._added = {prefix}  # since `_covering` was computed
        self._removals = 0  # since it was computed from `_all`

    def add(self, prefix: bytes) -> None:
        """Readers that exist already may miss its keys."""
        first, end = range_around([prefix])
        self.first = min(self.first, first)
        self.end = None if self.end is None or end is None else max(self.end, end)
        self._all.add(prefix)
        self._added.add(prefix)
        if self.interest is not None:
            self.interest.add(prefix)

    def remove(self, prefix: bytes) -> None:
        """The reverse of `add`."""
        self._all.remove(prefix)
        self._added.discard(prefix)
        self._removals += 1
        if self.interest is not None:
            self.interest.discard(prefix)

    def register_with(self, view: View | None) -> None:
        """Move the interest to this replica. None ends it, which releases the former replica's memory."""
        if self.interest is not None and self.interest.view is not view:
            self.interest.close()
            self.interest = None
        if self.interest is None and view is not None:
            self.interest = watching.Interest(view)
            for prefix in self._all:
                self.interest.add(prefix)

    def covering(self) -> Collection[bytes]:
        """Return the prefixes to ask the leader for."""
        if self._removals >= len(self._all):
            self._covering, self._added, self._removals = (), self._all.copy(), 0
        if self._added:
            self._covering, self._added = coarsened(frozenset((*self._covering, *self._added))), set()
        return self._covering
