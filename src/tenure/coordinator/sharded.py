"""`ShardedCoordinator`: keys spread over several groups, each with its own leader and its own lease.

A key belongs to a group by its slot, as in Redis Cluster. Nothing is ordered between groups: a read of several is
fenced in each of them, and a loss of leadership in one touches no other.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Self

from tenure._api.commands import deadline_of, left_of
from tenure._api.groups import SLOTS, only_owner, slot_of
from tenure._api.routed import RoutedKeyValue
from tenure.coordinator.coordinator import Coordinator
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tenure._api.commands import Key
    from tenure.config import Duration
    from tenure.engine.native import NativeEngine
    from tenure.engine.protocol import ProposalResult

__all__ = ["SLOTS", "ShardedCoordinator", "ShardedKeyValue", "slot_of"]


class ShardedCoordinator:
    """Commands and reads over several groups. Any thread may call anything.

    Attributes:
        groups: the coordinators, in the order in which they own the slots.
    """

    def __init__(self, groups: Sequence[Coordinator]) -> None:
        """Give each group an equal run of slots. For the groups of one host, see `over`.

        Args:
            groups: one coordinator for each group, in the same order on every member and at every start.

        Raises:
            InvalidArgument: `groups` is empty or has duplicates.
        """
        if not groups or len(groups) > SLOTS or len({id(group) for group in groups}) != len(groups):
            raise InvalidArgument("groups: 1 to 16384 different coordinators", field="groups")
        self.groups = tuple(groups)

    @cached_property
    def kv(self) -> ShardedKeyValue:
        """The keys and values of all groups.

        Raises:
            InvalidArgument: their state machines are not `KeyValueMachine`s.
        """
        return ShardedKeyValue(self)

    @classmethod
    def over(cls, engine: NativeEngine, *, forward: bool = True) -> Self:
        """Create a coordinator over all groups of `engine`, which it then owns.

        Args:
            engine: an engine that was opened with `groups`.
            forward: as for `Coordinator`.
        """
        return cls([Coordinator(group, forward=forward) for group in engine.groups])

    def group_of(self, key: Key) -> Coordinator:
        """Return the coordinator of the group that owns `key`."""
        return self.groups[slot_of(key) * len(self.groups) // SLOTS]

    def only_group_of(self, keys: Iterable[Key]) -> Coordinator:
        """Return the coordinator of the one group that owns all of `keys`.

        Args:
            keys: the keys, each text or bytes.

        Raises:
            SpansGroups: the keys belong to several groups, or there are no keys.
        """
        return only_owner(map(self.group_of, keys))

    def dispatch(self, command: bytes, *, key: Key, timeout: Duration | None = None) -> ProposalResult:
        """Replicate a command in the group that owns `key`, with the result and errors of `Coordinator.dispatch`.

        Args:
            command: the command, at least one byte.
            key: text or bytes that choose the group.
            timeout: seconds to wait; None: the engine's default.
        """
        return self.group_of(key).dispatch(command, timeout=timeout)

    def lease_read_for_key(self, key: Key, timeout: Duration | None = None) -> int:
        """Prepare a linearizable read in the group that owns `key`, and return that group's applied index.

        Args:
            key: text or bytes.
            timeout: seconds to wait; None: the engine's default.

        Raises:
            Timeout: a quorum had to be asked, and did not confirm in time.
        """
        return self.group_of(key).lease_read(timeout=timeout)

    def lease_read_for_keys(self, keys: Iterable[Key], timeout: Duration | None = None) -> dict[Coordinator, int]:
        """Prepare a linearizable read in each group that owns any of `keys`.

        Groups with a lease or a grant are checked first. The others then ask their quorums, one after the other.

        Args:
            keys: the keys, each text or bytes.
            timeout: seconds for all groups together; None: the engine's default for each.

        Returns:
            The applied index of each of those groups, by its coordinator.

        Raises:
            Timeout: a quorum had to be asked, and did not confirm in time.
        """
        deadline = deadline_of(timeout)
        found = {group: group.try_local_read() for group in dict.fromkeys(map(self.group_of, keys))}
        return {
            group: group.lease_read(timeout=left_of(deadline)) if index is None else index
            for group, index in found.items()
        }

    def close(self, *, graceful: bool = True, timeout: Duration | None = None) -> None:
        """Close the coordinator of every group. It may be repeated.

        Args:
            graceful: whether a leader hands leadership over, and accepted calls may finish.
            timeout: seconds for each group until its stop is forced; None: the engine's default.
        """
        for group in self.groups:
            group.close(graceful=graceful, timeout=timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class ShardedKeyValue(RoutedKeyValue):
    """A `KeyValue` over several groups; get it as `ShardedCoordinator.kv`.

    A call on one key, a lock and a limit go to the group that owns the key or name. `get_many`, `delete` and listings
    are atomic within each group, but not across groups. `set_many` and a transaction belong to one group, and raise
    `SpansGroups` for a key of another. So do `snapshot`, `watch`, `settings` and `every` in any case: see `of`.
    """

    def __init__(self, coordinator: ShardedCoordinator) -> None:
        parts = tuple(group.kv for group in coordinator.groups)
        self._route_over(parts)
        self._route_to(parts)
        self._coordinator = coordinator  # it owns the engine

    def __bool__(self) -> bool:
        """Whether it has keys. Unlike other stores, it has been false when empty in every release."""
        return len(self) > 0
