"""`ShardedCoordinator`: keys spread over several groups, each with its own leader and its own lease.

A key belongs to a group by Redis Cluster's 16384 slots (Redis Cluster specification, "Keys distribution model"): only
the text between the first `{` and the next `}` is hashed, so related keys can share a group. Nothing is ordered between
groups: a read of several is fenced in each of them, and a loss of leadership in one touches no other.
"""

from __future__ import annotations

from binascii import crc_hqx
from heapq import merge
from itertools import islice
from typing import TYPE_CHECKING, Self, TypeVar, overload

from tenure._api.commands import deadline_of, key_bytes, left_of
from tenure._api.group_keys import GroupKeyValue
from tenure.coordinator.coordinator import Coordinator
from tenure.errors import InvalidArgument, SpansGroups

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from tenure._api.commands import Key
    from tenure._api.keyvalue import KeyValue
    from tenure._api.transactions import Transaction
    from tenure.engine.native import NativeEngine
    from tenure.engine.protocol import ProposalResult

__all__ = ["SLOTS", "ShardedCoordinator", "ShardedKeyValue", "slot_of"]

SLOTS = 16384
T = TypeVar("T")


def slot_of(key: Key) -> int:
    """Which of the 16384 slots a key belongs to, as with Redis Cluster."""
    name = key_bytes(key)
    begin = name.find(b"{")
    end = name.find(b"}", begin + 1)
    if 0 <= begin < end - 1:
        name = name[begin + 1 : end]
    return crc_hqx(name, 0) % SLOTS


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
        self.kv = ShardedKeyValue(self)

    @classmethod
    def over(cls, engine: NativeEngine, *, forward: bool = True) -> Self:
        """Create a coordinator over all groups of `engine`, which it then owns.

        Args:
            engine: an engine that was opened with `groups`.
            forward: as for `Coordinator`.
        """
        return cls([Coordinator(group, forward=forward) for group in engine.groups])

    def group_of(self, key: Key) -> Coordinator:
        """The group that owns `key`."""
        return self.groups[slot_of(key) * len(self.groups) // SLOTS]

    def only_group_of(self, keys: Iterable[Key]) -> Coordinator:
        """The group that owns all of `keys`.

        Raises:
            SpansGroups: several do; nothing has happened.
        """
        owners = list(dict.fromkeys(map(self.group_of, keys)))
        if len(owners) != 1:
            raise SpansGroups(
                f"these keys belong to {len(owners)} groups; keys with the same {{tag}} belong to one",
                groups=len(owners),
            )
        return owners[0]

    def dispatch(self, command: bytes, *, key: Key, timeout: float | None = None) -> ProposalResult:
        """`Coordinator.dispatch` in the group that owns `key`."""
        return self.group_of(key).dispatch(command, timeout=timeout)

    def lease_read_for_key(self, key: Key, timeout: float | None = None) -> int:
        """`Coordinator.lease_read` in the group that owns `key`."""
        return self.group_of(key).lease_read(timeout=timeout)

    def lease_read_for_keys(self, keys: Iterable[Key], timeout: float | None = None) -> dict[Coordinator, int]:
        """One fence in each group that owns any of `keys`; the applied index of each.

        Groups whose lease holds are asked first, all at one instant; the others ask their quorums after that.
        """
        deadline = deadline_of(timeout)
        found = {group: group.try_lease_read() for group in dict.fromkeys(map(self.group_of, keys))}
        return {
            group: group.lease_read(timeout=left_of(deadline)) if index is None else index
            for group, index in found.items()
        }

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Close every group. May be repeated."""
        for group in self.groups:
            group.close(graceful=graceful, timeout=timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class ShardedKeyValue:
    """Keys and values over several groups. Made by `ShardedCoordinator`.

    Calls on one key work as in `KeyValue`; `of` gives access to its other calls. Calls on several keys are atomic
    within each group, but not across groups.
    """

    def __init__(self, coordinator: ShardedCoordinator) -> None:
        self._coordinator = coordinator
        self._stores: dict[Coordinator, KeyValue] = {}

    def of(self, key: Key) -> KeyValue:
        """Return the store of the group that owns `key`, for locks, TTLs, counters and transactions.

        Its calls raise `SpansGroups` for a key of another group.
        """
        return self._store_of(self._coordinator.group_of(key))

    def _store_of(self, group: Coordinator) -> KeyValue:
        if group not in self._stores:
            group_of = self._coordinator.group_of
            self._stores.setdefault(group, GroupKeyValue(group.kv, lambda key: group_of(key) is group))
        return self._stores[group]

    @overload
    def get(
        self, key: Key, default: None = None, *, max_age: float | None = None, timeout: float | None = None
    ) -> bytes | None: ...
    @overload
    def get(self, key: Key, default: T, *, max_age: float | None = None, timeout: float | None = None) -> bytes | T: ...
    def get(
        self, key: Key, default: object = None, *, max_age: float | None = None, timeout: float | None = None
    ) -> object:
        """The value of `key`, or `default` if the key does not exist."""
        return self._coordinator.group_of(key).kv.get(key, default, max_age=max_age, timeout=timeout)

    def set(self, key: Key, value: bytes, *, ex: float | None = None, timeout: float | None = None) -> None:
        """Set the value of `key`, with an optional TTL of `ex` seconds."""
        self._coordinator.group_of(key).kv.set(key, value, ex=ex, timeout=timeout)

    def get_many(
        self, keys: Iterable[Key], *, max_age: float | None = None, timeout: float | None = None
    ) -> list[bytes | None]:
        """The values of `keys`, in their order."""
        wanted = [key_bytes(key) for key in keys]
        deadline = deadline_of(timeout)
        parts: dict[Coordinator, list[bytes]] = {}
        for key in wanted:
            parts.setdefault(self._coordinator.group_of(key), []).append(key)
        found: dict[bytes, bytes | None] = {}
        for group, mine in parts.items():
            values = group.kv.get_many(mine, max_age=max_age, timeout=left_of(deadline))
            found.update(zip(mine, values, strict=True))
        return [found[key] for key in wanted]

    def set_many(self, pairs: Mapping[Key, bytes], *, timeout: float | None = None) -> None:
        """Set all keys atomically.

        Raises:
            SpansGroups: they belong to several groups; nothing has happened.
        """
        if pairs:
            self._coordinator.only_group_of(pairs).kv.set_many(pairs, timeout=timeout)

    def delete(self, *keys: Key, timeout: float | None = None) -> int:
        """Delete the keys, group by group. Returns how many existed."""
        deadline = deadline_of(timeout)
        parts: dict[Coordinator, list[Key]] = {}
        for key in keys:
            parts.setdefault(self._coordinator.group_of(key), []).append(key)
        return sum(group.kv.delete(*mine, timeout=left_of(deadline)) for group, mine in parts.items())

    def items(
        self,
        prefix: Key = b"",
        *,
        reverse: bool = False,
        limit: int | None = None,
        max_age: float | None = None,
        timeout: float | None = None,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values of all groups in one order."""
        deadline = deadline_of(timeout)
        listings = [
            group.kv.items(prefix, reverse=reverse, limit=limit, max_age=max_age, timeout=left_of(deadline))
            for group in self._coordinator.groups
        ]
        return islice(merge(*listings, reverse=reverse), limit)

    def run(self, function: Callable[[Transaction], T], *, keys: Iterable[Key], timeout: float | None = None) -> T:
        """`KeyValue.run` in the group that owns all of `keys`. The function may use any key of that group.

        Raises:
            SpansGroups: they belong to several groups, or the function has used a key of another group.
                Nothing was written.
        """
        return self._store_of(self._coordinator.only_group_of(keys)).run(function, timeout=timeout)

    def __getitem__(self, key: Key) -> bytes:
        return self._coordinator.group_of(key).kv[key]

    def __setitem__(self, key: Key, value: bytes) -> None:
        self._coordinator.group_of(key).kv[key] = value

    def __delitem__(self, key: Key) -> None:
        del self._coordinator.group_of(key).kv[key]

    def __contains__(self, key: Key) -> bool:
        return key in self._coordinator.group_of(key).kv

    def __len__(self) -> int:
        return sum(len(group.kv) for group in self._coordinator.groups)
