"""`Inspection`: one look at the keys and locks of a store, for operators. It changes nothing.

With a replica it reads that memory without a fence, so it works during an outage. Otherwise it asks the group. One
thread uses it, for one report.
"""

from __future__ import annotations

import contextlib
import struct
from abc import ABC, abstractmethod
from functools import cached_property
from typing import TYPE_CHECKING, TypeAlias

from tenure._api.checked_state import NEWEST_VERSION
from tenure._api.codec import pin
from tenure._api.commands import left_of
from tenure._api.holders import held_from, holders_command
from tenure._api.snapshots import span
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from tenure._api.backend import Backend
    from tenure._api.holders import Held
    from tenure._store.views.held_state import Snapshot

__all__ = ["OWN", "Inspection", "ReplicaInspection", "inspect", "names_with", "readable"]

Names: TypeAlias = "tuple[bytes, bytes | None]"  # first <= name < end

OWN = 16  # the group's own database
LOCK_PREFIX, LOCKS_END = b"lock", b"locl"
LOCK_VALUE = struct.Struct("=QQq")  # the token, the holder, and the time of the grant if a note follows
LOCK_BYTES = 2048  # more than any name or value of a lock


class Inspection(ABC):
    """A method that asks the group raises its errors."""

    @abstractmethod
    def date_ms(self) -> int:
        """Return the group's date as Unix time."""

    @abstractmethod
    def count_keys(self, names: Names) -> int:
        """Count the keys of a range in database 0."""

    @abstractmethod
    def items(self, names: Names, limit: int) -> list[tuple[bytes, bytes]]:
        """Return the first keys of a range with their values. Collections are left out."""

    @abstractmethod
    def values(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the values of keys. That of a collection is None."""

    @abstractmethod
    def count_locks(self, names: Names) -> int:
        """Count the locks of a range."""

    @abstractmethod
    def locks(self, names: Names, limit: int) -> list[tuple[int | None, Held]]:
        """Return the first locks of a range, each after its holder's id if that is known."""


class ReplicaInspection(Inspection):
    """One state of a replica."""

    def __init__(self, state: Snapshot, date_ms: int) -> None:
        self.state = state
        self._date_ms = date_ms

    def date_ms(self) -> int:
        """See `Inspection`."""
        return self._date_ms

    def count_keys(self, names: Names) -> int:
        """See `Inspection`."""
        return self.state.count(*names)

    def items(self, names: Names, limit: int) -> list[tuple[bytes, bytes]]:
        """See `Inspection`."""
        return self.state.page(*names, False, limit)[0]

    def values(self, keys: list[bytes]) -> list[bytes | None]:
        """See `Inspection`."""
        return [self._value(key) for key in keys]

    def _value(self, key: bytes) -> bytes | None:
        with contextlib.suppress(InvalidArgument):
            return self.state.get(key)
        return None

    def count_locks(self, names: Names) -> int:
        """See `Inspection`."""
        return self.state.count(*keys_of_locks(names), OWN)

    def locks(self, names: Names, limit: int) -> list[tuple[int | None, Held]]:
        """See `Inspection`. _store/locks.pxd describes the values."""
        found: list[tuple[int | None, Held]] = []
        for one in self.state.describe(*keys_of_locks(names), 0, limit, LOCK_BYTES, OWN):
            value, name = one["value"], one["key"].removeprefix(LOCK_PREFIX)
            token, holder, granted_ms = LOCK_VALUE.unpack_from(value.ljust(LOCK_VALUE.size, b"\0"))
            age_ms = max(0, self.state.now_ms - granted_ms)
            held = held_from([name, token, one["ttl_ms"], age_ms, value[LOCK_VALUE.size :]])
            found.append((~holder % (1 << 64) if held.is_revoked else holder, held))
        return found


class RemoteInspection(Inspection):
    """Each answer is of its own instant. All locks come in one."""

    def __init__(self, backend: Backend, deadline: float) -> None:
        self._backend = backend
        self._deadline = deadline

    def date_ms(self) -> int:
        """See `Inspection`."""
        seconds, microseconds = self._backend.query([b"TIME"], left_of(self._deadline))
        return int(seconds) * 1000 + int(microseconds) // 1000

    def count_keys(self, names: Names) -> int:
        """See `Inspection`."""
        return int(self._backend.query(read_command(names, 0), left_of(self._deadline))[1])

    def items(self, names: Names, limit: int) -> list[tuple[bytes, bytes]]:
        """See `Inspection`."""
        found = self._backend.query(read_command(names, limit), left_of(self._deadline))[:-3]
        return [pair for pair in zip(found[::2], found[1::2], strict=True) if pair[1] is not None]

    def values(self, keys: list[bytes]) -> list[bytes | None]:
        """See `Inspection`."""
        return list(self._backend.query([b"MGET", *keys], left_of(self._deadline))) if keys else []

    def count_locks(self, names: Names) -> int:
        """See `Inspection`."""
        return len(self.locks(names, len(self._all_locks)))

    def locks(self, names: Names, limit: int) -> list[tuple[int | None, Held]]:
        """See `Inspection`."""
        first, end = names
        found = [one for one in self._all_locks if first <= one.name and (end is None or one.name < end)]
        return [(None, one) for one in found[:limit]]

    @cached_property
    def _all_locks(self) -> list[Held]:
        try:
            reply = self._backend.query(holders_command(), left_of(self._deadline))
        except InvalidArgument:  # a member of release 3757888 knows no holders
            locks = self._backend.query([b"TENURE.LOCKS"], left_of(self._deadline))
            reply = [[name, token, left_ms, 0, b""] for name, token, left_ms in locks]
        return [held_from(one) for one in reply]


def inspect(backend: Backend, deadline: float) -> Inspection:
    """Look at the replica as it is now, or else ask the group until `deadline`."""
    backend.check()
    view = backend.view()
    return RemoteInspection(backend, deadline) if view is None else ReplicaInspection(pin(view), view.date_ms())


def names_with(prefix: bytes) -> Names:
    """The range of the names that begin with `prefix`."""
    return span(prefix, None, None)


def keys_of_locks(names: Names) -> tuple[bytes, bytes]:
    return LOCK_PREFIX + names[0], LOCKS_END if names[1] is None else LOCK_PREFIX + names[1]


def read_command(names: Names, limit: int) -> list[bytes]:
    return [*NEWEST_VERSION[:2], names[0], names[1] or b"", b"+", b"%d" % limit]


def readable(data: bytes) -> str:
    """Bytes as text. Invalid UTF-8 and invisible characters, which could disguise a name, appear as escapes."""
    text = data.decode(errors="backslashreplace")
    return text if text.isprintable() else "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)
