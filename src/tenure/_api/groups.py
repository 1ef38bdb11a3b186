"""`Groups`: which backend a key belongs to. Most stores have one group, and then nothing is hashed.

A key belongs to a group by Redis Cluster's 16384 slots (Redis Cluster specification, "Keys distribution model"): only
the text between the first `{` and the next `}` is hashed, so related keys can share a group.

Readers look for a key only in the group that owns it. A write to another group would be acknowledged and never found.
So the store of one group among several refuses the keys of the others, unless a read finds one stored there.
"""

from __future__ import annotations

from binascii import crc_hqx
from typing import TYPE_CHECKING, TypeVar

from tenure._api.backend import backend_of
from tenure._api.commands import key_bytes
from tenure.errors import SpansGroups

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from tenure._api.backend import Backend, BackendSource
    from tenure._api.commands import Key

__all__ = ["SLOTS", "Groups", "groups_of", "only_owner", "slot_of", "tag_of"]

T = TypeVar("T")

SLOTS = 16384
OWN_RECORDS = b"tenure:"  # of limits and schedules, which stay in the group that they were declared in


def tag_of(key: bytes) -> bytes | None:
    """The part of a key in braces, which alone decides its group."""
    begin = key.find(b"{")
    end = key.find(b"}", begin + 1)
    return key[begin + 1 : end] if 0 <= begin < end - 1 else None


def slot_of(key: Key) -> int:
    """Which of the 16384 slots a key belongs to, as with Redis Cluster."""
    name = key_bytes(key)
    return crc_hqx((b"{" in name and tag_of(name)) or name, 0) % SLOTS


def only_owner(owners: Iterable[T]) -> T:
    """Return the one group that all of `owners` are, or raise `SpansGroups`."""
    found = list(dict.fromkeys(owners))
    if len(found) != 1:
        raise SpansGroups(
            f"these keys belong to {len(found)} groups; keys with the same {{tag}} belong to one", groups=len(found)
        )
    return found[0]


class Groups:
    """The backends of a store, in the order in which they own the slots. Any thread.

    Attributes:
        backends: one for each group.
        sole: the backend, if there is one and it takes every key. Hot paths look here first.
    """

    def __init__(self, backends: tuple[Backend, ...], owns: Callable[[bytes], bool] | None = None) -> None:
        """With `owns`, there is one backend, whose group is one among several."""
        self.backends = backends
        self.sole = backends[0] if len(backends) == 1 and owns is None else None
        self._owns = owns

    def check(self) -> None:
        """Raise `Closed` if the store was closed."""
        for backend in self.backends:
            backend.check()

    def of(self, key: Key, *, with_records: bool = False) -> Groups:
        """Return only the group that owns `key`. `with_records`: it takes the records of services under any key."""
        owner = self.owner_of(key)
        return Groups(
            (owner,), lambda one: self.owner_of(one) is owner or (with_records and one.startswith(OWN_RECORDS))
        )

    def only(self, call: str) -> Backend:
        """Return the backend for a call that needs one order of all changes, which several groups do not have."""
        if (count := len(self.backends)) > 1:
            raise SpansGroups(f"`{call}` needs one group, but this store has {count}: use `of(key)`", groups=count)
        return self.backends[0]

    def owner_of(self, key: Key) -> Backend:
        """Return the backend that reads a key, and that has the lock or the limit of this name."""
        backends = self.backends
        return backends[0] if len(backends) == 1 else backends[slot_of(key) * len(backends) // SLOTS]

    def writer_of(self, keys: Iterable[Key]) -> Backend:
        """Return the backend that writes all of `keys`, or raise `SpansGroups`."""
        if self._owns is None:
            return only_owner(map(self.owner_of, keys))
        for key in keys:
            self.check_key(key_bytes(key))
        return self.backends[0]

    def split(self, keys: list[bytes]) -> Iterable[list[bytes]]:
        """Return the keys of each group that has any."""
        if len(self.backends) == 1:
            return [keys] if keys else []
        parts: dict[Backend, list[bytes]] = {}
        for key in keys:
            parts.setdefault(self.owner_of(key), []).append(key)
        return parts.values()

    def check_key(self, key: bytes) -> None:
        """Raise `SpansGroups` for a key of a group that is not here. Only its owner can say that it does not exist."""
        if self._owns is not None and not self._owns(key):
            raise SpansGroups(
                f"the key {key!r} belongs to another group; keys with the same {{tag}} belong to one", groups=2
            )


def groups_of(source: Groups | Backend | BackendSource, machine: object = None) -> Groups:
    """Return the groups that a constructor's argument stands for."""
    return source if isinstance(source, Groups) else Groups((backend_of(source, machine),))
