"""`GroupKeyValue`: the store of one of several groups, which refuses the keys of the others.

Readers look for a key only in the group that owns it. A write to another group would be acknowledged and never found,
and a read there would miss the value. A key that is already stored in the wrong group stays readable.
"""

from __future__ import annotations

from functools import wraps
from typing import TYPE_CHECKING, Any, TypeVar, cast

from tenure._api.commands import key_bytes, several
from tenure._api.keyvalue import AsyncKeyValue, KeyValue
from tenure._api.snapshots import Snapshot
from tenure._api.transactions import Transaction, Transactions
from tenure.errors import SpansGroups

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from tenure._api.backend import Backend
    from tenure._api.commands import Key, Pairs
    from tenure._api.services.background import Background

__all__ = ["GroupKeyValue"]

F = TypeVar("F", bound="Callable[..., Any]")

OWN_RECORDS = b"tenure:"  # of limits and schedules, which stay in the group that they were declared in


class Share:
    """The keys that one group owns."""

    def __init__(self, owns: Callable[[bytes], bool]) -> None:
        self._owns = owns

    def check(self, *keys: Key) -> None:
        """Raise `SpansGroups` for a key of another group."""
        for key in map(key_bytes, keys):
            if not self._owns(key) and not key.startswith(OWN_RECORDS):
                raise SpansGroups(
                    f"the key {key!r} belongs to another group; keys with the same {{tag}} belong to one", groups=2
                )

    def found(self, key: Key, value: Any, default: object = None) -> Any:
        """Return what a read has found, or `default`. Only the owner can say that a key does not exist."""
        if value is not None:
            return value
        self.check(key)
        return default


def writing(method: F) -> F:
    """Check the key of a call before it is made."""

    @wraps(method)
    def checked(self: Any, key: Key, *arguments: Any, **named: Any) -> Any:
        self._share.check(key)
        return method(self, key, *arguments, **named)

    return cast("F", checked)


class GroupSnapshot(Snapshot):
    """See `Snapshot`."""

    _share: Share

    def get(self, key: Key, default: object = None) -> Any:
        """See `Snapshot`."""
        return self._share.found(key, super().get(key), default)


class GroupTransaction(GroupSnapshot, Transaction):
    """See `Transaction`."""

    set = writing(Transaction.set)
    delete = writing(Transaction.delete)


def snapshot_of(share: Share, whole: Snapshot) -> Snapshot:
    snapshot = GroupSnapshot(whole._instant, whole.age)
    snapshot._share = share
    return snapshot


class GroupTransactions(Transactions):
    """See `Transactions`."""

    def __init__(self, backend: Backend, share: Share) -> None:
        super().__init__(backend)
        self._share = share

    def begin(self, timeout: float | None) -> Transaction:
        """See `Transactions`."""
        transaction = GroupTransaction(self._backend, None, timeout)
        transaction._share = self._share
        return transaction


class GroupKeyValue(KeyValue):
    """What `ShardedKeyValue.of` returns. Listings and watchers show this group's keys only."""

    def __init__(self, whole: KeyValue, owns: Callable[[bytes], bool]) -> None:
        super().__init__(whole._backend, None)
        self._whole = whole
        self._share = Share(owns)
        self.transactions = GroupTransactions(self._backend, self._share)

    set = writing(KeyValue.set)
    set_if_absent = writing(KeyValue.set_if_absent)
    pop = writing(KeyValue.pop)
    increment = writing(KeyValue.increment)
    append = writing(KeyValue.append)
    compare_and_set = writing(KeyValue.compare_and_set)
    expire = writing(KeyValue.expire)
    persist = writing(KeyValue.persist)

    def set_many(self, pairs: Pairs, *, timeout: float | None = None) -> None:
        """See `KeyValue`."""
        self._share.check(*pairs)
        super().set_many(pairs, timeout=timeout)

    def delete(self, *keys: Key, timeout: float | None = None) -> int:
        """See `KeyValue`."""
        self._share.check(*keys)
        return super().delete(*keys, timeout=timeout)

    def get(
        self, key: Key, default: object = None, *, max_age: float | None = None, timeout: float | None = None
    ) -> Any:
        """See `KeyValue`."""
        return self._share.found(key, self._whole.get(key, max_age=max_age, timeout=timeout), default)

    def get_many(
        self, keys: Iterable[Key], *, max_age: float | None = None, timeout: float | None = None
    ) -> list[bytes | None]:
        """See `KeyValue`."""
        wanted = several(keys)
        return list(map(self._share.found, wanted, self._whole.get_many(wanted, max_age=max_age, timeout=timeout)))

    def ttl(self, key: Key, *, timeout: float | None = None) -> float | None:
        """See `KeyValue`."""
        return cast("float | None", self._share.found(key, super().ttl(key, timeout=timeout)))

    def snapshot(self, *, max_age: float | None = None, timeout: float | None = None) -> Snapshot:
        """See `KeyValue`."""
        return snapshot_of(self._share, super().snapshot(max_age=max_age, timeout=timeout))

    @property
    def aio(self) -> AsyncKeyValue:
        """See `KeyValue`."""
        self._backend.check_async()
        return AsyncGroupKeyValue(self)

    def _services(self) -> Background:
        return self._whole._services()


class AsyncGroupKeyValue(AsyncKeyValue):
    """The awaitable calls of a `GroupKeyValue`."""

    def __init__(self, store: GroupKeyValue) -> None:
        self._bind(store)
        self._share = store._share

    set = writing(AsyncKeyValue.set)
    set_if_absent = writing(AsyncKeyValue.set_if_absent)
    pop = writing(AsyncKeyValue.pop)
    increment = writing(AsyncKeyValue.increment)
    append = writing(AsyncKeyValue.append)
    compare_and_set = writing(AsyncKeyValue.compare_and_set)
    expire = writing(AsyncKeyValue.expire)
    persist = writing(AsyncKeyValue.persist)

    async def set_many(self, pairs: Pairs, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """See `KeyValue`."""
        self._share.check(*pairs)
        await super().set_many(pairs, timeout=timeout)

    async def delete(self, *keys: Key, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """See `KeyValue`."""
        self._share.check(*keys)
        return await super().delete(*keys, timeout=timeout)

    async def get(
        self,
        key: Key,
        default: object = None,
        *,
        max_age: float | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Any:
        """See `KeyValue`."""
        return self._share.found(key, await super().get(key, max_age=max_age, timeout=timeout), default)

    async def get_many(
        self,
        keys: Iterable[Key],
        *,
        max_age: float | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> list[bytes | None]:
        """See `KeyValue`."""
        wanted = several(keys)
        return list(map(self._share.found, wanted, await super().get_many(wanted, max_age=max_age, timeout=timeout)))

    async def ttl(self, key: Key, *, timeout: float | None = None) -> float | None:  # noqa: ASYNC109
        """See `KeyValue`."""
        return cast("float | None", self._share.found(key, await super().ttl(key, timeout=timeout)))

    async def snapshot(self, *, max_age: float | None = None, timeout: float | None = None) -> Snapshot:  # noqa: ASYNC109
        """See `KeyValue`."""
        return snapshot_of(self._share, await super().snapshot(max_age=max_age, timeout=timeout))
