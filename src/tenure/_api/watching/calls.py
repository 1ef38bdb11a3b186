"""`watch`: the part of `KeyValue` and `AsyncKeyValue` that follows the changes of keys."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._api.commands import key_bytes
from tenure._api.watching import AsyncWatch, Watch

if TYPE_CHECKING:
    from tenure._api.changes import Cursor
    from tenure._api.commands import Key
    from tenure._api.groups import Groups

__all__ = ["AsyncWatchCalls", "WatchCalls"]


class WatchCalls:
    """Provides `watch` to `KeyValue`."""

    _groups: Groups

    def watch(self, prefix: Key = b"", *, after: Cursor | None = None) -> Watch:
        """Return a `Watch`: an iterator over every `Change` of the keys with a prefix, once and in order.

        The iterator waits for the next change, and outlasts an outage. Several appends to a key, or renames of it, may
        be reported as one change. Collections that Redis clients have made are not reported.

        Args:
            prefix: only keys that begin with this text or these bytes.
            after: where to begin: the `version` of a snapshot or the `place` of a change, of any member and also from
                before a restart. None: now.

        Raises:
            Timeout: without `after`: the group did not report its current version in time.
            Compacted: while iterating: the changes are no longer kept, the store was flushed, or `after` is beyond the
                store's version, as after a restore. Begin again with a snapshot.
            Closed: the store was closed, or its member was removed from the group.
        """
        return Watch(self._groups.only("watch"), key_bytes(prefix), after)


class AsyncWatchCalls:
    """Provides `watch` to `AsyncKeyValue`."""

    _groups: Groups

    def watch(self, prefix: Key = b"", *, after: Cursor | None = None) -> AsyncWatch:
        """Return an `AsyncWatch`: every `Change` of the keys with a prefix, once and in order, for `async for`.

        Without `after`, the watch begins at `async with` or at its first step, and not at this call. See
        `KeyValue.watch`.
        """
        return AsyncWatch(self._groups.only("watch"), key_bytes(prefix), after)
