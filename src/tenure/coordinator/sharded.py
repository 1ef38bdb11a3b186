"""`ShardedCoordinator`: keys spread over several groups, each with its own leader and its own lease.

A key belongs to a group by its slot, as in Redis Cluster. Nothing is ordered between groups: a read of several is
fenced in each of them, and a loss of leadership in one touches no other.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Self, TypeVar

from tenure._api.commands import deadline_of, key_bytes, left_of
from tenure._api.groups import SLOTS, Groups, only_owner, slot_of
from tenure._api.keyvalue import KeyValue
from tenure.coordinator.coordinator import Coordinator
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from tenure._api.commands import Key
    from tenure._api.limits.limiter import Limiter
    from tenure._api.services.registry import Services
    from tenure._api.transactions import Transaction
    from tenure._core.read_source import ReadHandle
    from tenure.config import Duration
    from tenure.engine.native import NativeEngine
    from tenure.engine.protocol import ProposalResult

__all__ = ["SLOTS", "ShardedCoordinator", "ShardedKeyValue", "slot_of"]

T = TypeVar("T")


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


class ShardedKeyValue(KeyValue):
    """A `KeyValue` over several groups; get it as `ShardedCoordinator.kv`.

    A call on one key, a lock and a limit go to the group that owns the key or name. `get_many`, `delete` and listings
    are atomic within each group, but not across groups. `set_many` and a transaction belong to one group, and raise
    `SpansGroups` for a key of another. So do `snapshot`, `watch`, `settings` and `every` in any case: see `of`.
    """

    def __init__(self, coordinator: ShardedCoordinator) -> None:
        super().__init__(Groups(tuple(group.kv._groups.backends[0] for group in coordinator.groups)), None)
        self._route_to(tuple(group.kv for group in coordinator.groups))
        self._coordinator = coordinator
        self._stores: dict[Coordinator, KeyValue] = {}

    def of(self, key: Key) -> KeyValue:
        """Return the store of the group that owns `key`. Its calls raise `SpansGroups` for a key of another group."""
        group = self._coordinator.group_of(key)
        if group not in self._stores:
            self._stores.setdefault(group, OneGroup(self._groups.of(key, with_records=True), group.kv))
        return self._stores[group]

    def run(
        self,
        function: Callable[[Transaction], T],
        *,
        keys: Iterable[Key] | None = None,
        timeout: Duration | None = None,
    ) -> T:
        """Run `function` as a transaction in one group, retry it after conflicts, and return its result.

        The function may use any key of that group. All else, including the other errors, is as for `KeyValue.run`.

        Args:
            function: takes the `Transaction`, and reads and writes through it.
            keys: keys that choose the group; None: the first key that the function uses.
            timeout: seconds for all attempts; None: any number of attempts, with the engine's default for each step.

        Raises:
            SpansGroups: `keys` belong to several groups, or the function has used a key of another group. Nothing was
                written.
        """
        store = self if keys is None else only_owner(map(self.of, keys))
        return store.transactions.run(function, timeout)

    def _limiter_of(self, key: Key) -> Limiter | None:
        store = self._coordinator.group_of(key).kv
        limiter = store._limiter
        return limiter if limiter is not None and limiter.here[0] else store._limiter_of(key)

    def __bool__(self) -> bool:
        """Whether it has keys. Unlike other stores, it has been false when empty in every release."""
        return len(self) > 0


class OneGroup(KeyValue):
    """What `ShardedKeyValue.of` returns. Listings and watchers show this group's keys only."""

    def __init__(self, groups: Groups, unchecked: KeyValue) -> None:
        """`unchecked` is the same group's store that takes every key. It has the compiled `get` and the services."""
        super().__init__(groups, None)
        self._unchecked = unchecked

    def _get_generally(self, key: Key, timeout: Duration | None, max_age: Duration | None) -> bytes | None:
        value = self._unchecked.get(key, max_age=max_age, timeout=timeout)
        if value is None:
            self._groups.check_key(key_bytes(key))
        return value

    def _read_handle(self) -> ReadHandle:
        return self._unchecked._read_handle()

    def _services(self) -> Services:
        return self._unchecked._services()
