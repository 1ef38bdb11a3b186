"""`Records` and `AsyncRecords`: the typed mappings that `store.records` returns. Thread-safe."""

from typing import Any, overload
lazy from collections.abc import AsyncIterator, Callable, Iterable, Iterator

from tenure._api.commands import REQUIRED
from tenure._api.listings import AsyncMap
from tenure._api.snapshots import Snapshot
from tenure._api.transactions import Transaction
from tenure._api.watching import Watch
from tenure._docstrings import complete_docstrings
from tenure._services.records.views import SnapshotRecords, TransactionRecords, WritableRecords
from tenure._services.records.watches import AsyncRecordWatch, RecordWatch
from tenure.config import refuse
lazy from tenure._api.changes import Cursor
lazy from tenure._api.commands import Milliseconds
lazy from tenure._services.records.codec import RecordCodec
lazy from tenure.config import Duration


class StoreRecords[M]:
    """The base class of `Records` and `AsyncRecords`."""

    _codec: RecordCodec[M]

    @overload
    def within(self, view: Transaction) -> TransactionRecords[M]: ...
    @overload
    def within(self, view: Snapshot) -> SnapshotRecords[M]: ...
    def within(self, view: Snapshot) -> SnapshotRecords[M]:
        """Return these records as a transaction or a snapshot sees them. Their methods need no `await`.

        Args:
            view: an open `Transaction` or `Snapshot`.
        """
        if not isinstance(view, Snapshot):
            raise refuse("view", f"expected a transaction or a snapshot, not {type(view).__name__}")
        return (TransactionRecords if isinstance(view, Transaction) else SnapshotRecords)(view, self._codec)

    def _updater(self, id: str, function: Callable[[M], M]) -> Callable[[Transaction], M]:
        def update(transaction: Transaction) -> M:
            return self.within(transaction).update(id, function)

        vars(update)["__wrapped__"] = function  # so that a warning about conflicts names the user's function
        return update


class Records[M](StoreRecords[M], WritableRecords[M]):
    """A mapping from ids to instances of a model, returned by `store.records(prefix, model)`.

    `records[id]`, `records[id] = record`, `del records[id]`, `id in records` and iteration work as they do for a
    dictionary. Each read returns a new object, so changing that object stores nothing.
    """

    @overload
    def get(
        self, id: str, default: None = None, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> M | None: ...
    @overload
    def get[T](
        self, id: str, default: T, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> M | T: ...
    def get(
        self, id: str, default: object = None, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> object:
        """Return the record with this id, or `default` if there is none.

        Args:
            id: the record's key without the prefix.
            default: the value to return if the record does not exist.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            InvalidArgument: the stored value does not fit the model. The message names the key and the field.
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
        codec = self._codec
        stored = self._source.get(key := codec.key_of(id), max_age=max_age, timeout=timeout)
        return default if stored is None else codec.decode(key, stored)

    def get_many(
        self, ids: Iterable[str], *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> list[M | None]:
        """Return the records with these ids, all read at the same instant.

        Args:
            ids: the records' keys without the prefix.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Returns:
            One record for each id, in the same order; None for an id that has no record.

        Raises:
            InvalidArgument: a stored value does not fit the model. The message names the key and the field.
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
        keys = self._codec.keys_of(ids)
        return self._codec.decode_many(keys, self._source.get_many(keys, max_age=max_age, timeout=timeout))

    def keys(
        self, prefix: str = "", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> Iterator[str]:
        """Return an iterator over a consistent snapshot of the ids, in the byte order of their UTF-8.

        Args:
            prefix: include only the ids that begin with this text.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Conflict: records that were already listed changed during iteration (only with `tenure.connect`).
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
        keys = self._source.keys(self._codec.key_of(prefix), max_age=max_age, timeout=timeout)
        return map(self._codec.id_of, keys)

    def items(
        self,
        prefix: str = "",
        *,
        start: str | None = None,
        stop: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        max_age: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[tuple[str, M]]:
        """Return an iterator over a consistent snapshot of (id, record) pairs, in the order of `keys`.

        Args:
            prefix: include only the ids that begin with this text.
            start: the lowest id, inclusive.
            stop: the highest id, exclusive.
            reverse: whether to list in descending order.
            limit: the maximum number of records, or None for no limit.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            InvalidArgument: raised during iteration if a stored value does not fit the model.
            Conflict: records that were already listed changed during iteration (only with `tenure.connect`).
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
        bounds = self._codec.range_of(prefix, start, stop)
        pairs = self._source.items(**bounds, reverse=reverse, limit=limit, max_age=max_age, timeout=timeout)
        return map(self._codec.decode_pair, pairs)

    def set(
        self,
        id: str,
        record: M,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> None:
        """Replace the whole record, including any fields that the model does not know.

        Args:
            id: the record's key without the prefix.
            record: an instance of the model.
            ex: the TTL in seconds. By default the record never expires.
            px: the TTL in whole milliseconds, instead of `ex`.
            keep_ttl: keep the record's current expiry time. Cannot be combined with `ex` or `px`.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            InvalidArgument: `record` does not fit the model, or would be read back with other values.
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        encoded = self._codec.encode(key := self._codec.key_of(id), record)
        self._source.set(key, encoded, ex=ex, px=px, keep_ttl=keep_ttl, timeout=timeout)

    def set_if_absent(
        self,
        id: str,
        record: M,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Store `record` only if no record has this `id`, and return whether it was stored.

        If callers race, only one succeeds. `ex`, `px`, `timeout` and the errors are the same as for `set`.
        """
        encoded = self._codec.encode(key := self._codec.key_of(id), record)
        return bool(self._source.set_if_absent(key, encoded, ex=ex, px=px, timeout=timeout))

    def ttl(self, id: str, *, timeout: Duration | None = None) -> float | None:
        """Return the remaining TTL of the record with this `id`: `math.inf` if it has none, None if it is missing.

        The TTL is in seconds. `timeout` and the errors are the same as for `KeyValue.ttl`.
        """
        seconds: float | None = self._source.ttl(self._codec.key_of(id), timeout=timeout)
        return seconds

    def expire(
        self,
        id: str,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        nx: bool = False,
        xx: bool = False,
        gt: bool = False,
        lt: bool = False,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the TTL of the record with this `id`, counted from now. Returns whether it was set.

        `ex`, `px`, `nx`, `xx`, `gt`, `lt`, `timeout` and the errors are the same as for `KeyValue.expire`.
        """
        key = self._codec.key_of(id)
        return bool(self._source.expire(key, ex=ex, px=px, nx=nx, xx=xx, gt=gt, lt=lt, timeout=timeout))

    def delete(self, id: str, *, timeout: Duration | None = None) -> bool:
        """Delete the record with this id, even if it does not fit the model. Returns whether it existed.

        Args:
            id: the record's key without the prefix.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return bool(self._source.delete(self._codec.key_of(id), timeout=timeout))

    @overload
    def pop(self, id: str, *, timeout: Duration | None = None) -> M: ...
    @overload
    def pop[T](self, id: str, default: T, *, timeout: Duration | None = None) -> M | T: ...
    def pop(self, id: str, default: object = REQUIRED, *, timeout: Duration | None = None) -> object:
        """Delete the record with this id, and return it. If callers race, only one gets the record.

        Args:
            id: the record's key without the prefix.
            default: the value to return if the record does not exist.
            timeout: total seconds for all attempts. By default, attempts are unlimited, and the store's timeout applies
                to each step separately.

        Raises:
            KeyError: the record does not exist, and no `default` was given.
            InvalidArgument: the stored value does not fit the model. It is not deleted.
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self._source.run(lambda transaction: self.within(transaction).pop(id, default), timeout=timeout)

    def update(self, id: str, function: Callable[[M], M], *, timeout: Duration | None = None) -> M:
        """Atomically replace the record with `function(record)`, and return the new record.

        The record keeps its TTL, and any stored fields that the model does not know.

        Args:
            id: the record's key without the prefix.
            function: takes the record, and returns the new one. It is called again after a conflict, so it must have no
                side effects.
            timeout: total seconds for all attempts. By default, attempts are unlimited, and the store's timeout applies
                to each step separately.

        Raises:
            KeyError: the record does not exist.
            InvalidArgument: the stored value or the function's result does not fit the model, or the function has
                changed an unstored attribute or replaced a list element that has unknown fields. Nothing was written.
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        record: M = self._source.run(self._updater(id, function), timeout=timeout)
        return record

    def watch(self, *, after: Cursor | None = None) -> RecordWatch[M]:
        """Return an iterator that yields a `RecordChange` for each change to these records, once and in order.

        Args:
            after: report only changes after this point. Pass a snapshot's `version` or a change's `place`. By default,
                the watch starts from the current state.

        Raises:
            TenureError: the same errors as for `KeyValue.watch`.
        """
        return RecordWatch(self._source.watch(self._codec.prefix, after=after), self._codec)


class AsyncRecords[M](StoreRecords[M]):
    """The asyncio version of `Records`, returned by `store.aio.records(prefix, model)`."""

    def __init__(self, source: Any, codec: RecordCodec[M]) -> None:
        self._source, self._codec = source, codec

    @overload
    async def get(
        self, id: str, default: None = None, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> M | None: ...
    @overload
    async def get[T](
        self, id: str, default: T, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> M | T: ...
    async def get(
        self, id: str, default: object = None, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> object:
        """Return the record with this id, or `default` if there is none. See `Records.get`."""
        stored = await self._source.get(key := self._codec.key_of(id), max_age=max_age, timeout=timeout)
        return default if stored is None else self._codec.decode(key, stored)

    async def get_many(
        self, ids: Iterable[str], *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> list[M | None]:
        """Return the records with these ids, all read at the same instant. See `Records.get_many`."""
        keys = self._codec.keys_of(ids)
        return self._codec.decode_many(keys, await self._source.get_many(keys, max_age=max_age, timeout=timeout))

    def keys(
        self, prefix: str = "", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> AsyncIterator[str]:
        """Asynchronously iterate over a consistent snapshot of the ids. See `Records.keys`."""
        keys = self._source.keys(self._codec.key_of(prefix), max_age=max_age, timeout=timeout)
        return AsyncMap(self._codec.id_of, keys)

    def items(
        self,
        prefix: str = "",
        *,
        start: str | None = None,
        stop: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        max_age: Duration | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[tuple[str, M]]:
        """Asynchronously iterate over a consistent snapshot of (id, record) pairs. See `Records.items`."""
        bounds = self._codec.range_of(prefix, start, stop)
        pairs = self._source.items(**bounds, reverse=reverse, limit=limit, max_age=max_age, timeout=timeout)
        return AsyncMap(self._codec.decode_pair, pairs)

    async def set(
        self,
        id: str,
        record: M,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> None:
        """Replace the whole record, including any fields that the model does not know. See `Records.set`."""
        encoded = self._codec.encode(key := self._codec.key_of(id), record)
        await self._source.set(key, encoded, ex=ex, px=px, keep_ttl=keep_ttl, timeout=timeout)

    async def set_if_absent(
        self,
        id: str,
        record: M,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Store `record` only if no record has this `id`, and return whether it was. See `Records.set_if_absent`."""
        encoded = self._codec.encode(key := self._codec.key_of(id), record)
        return bool(await self._source.set_if_absent(key, encoded, ex=ex, px=px, timeout=timeout))

    async def ttl(self, id: str, *, timeout: Duration | None = None) -> float | None:
        """Return the remaining TTL of the record with this `id`, or None if it is missing. See `Records.ttl`."""
        seconds: float | None = await self._source.ttl(self._codec.key_of(id), timeout=timeout)
        return seconds

    async def expire(
        self,
        id: str,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        nx: bool = False,
        xx: bool = False,
        gt: bool = False,
        lt: bool = False,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the TTL of the record with this `id`, and return whether it was set. See `Records.expire`."""
        key = self._codec.key_of(id)
        return bool(await self._source.expire(key, ex=ex, px=px, nx=nx, xx=xx, gt=gt, lt=lt, timeout=timeout))

    async def delete(self, id: str, *, timeout: Duration | None = None) -> bool:
        """Delete the record with this id, and return whether it existed. See `Records.delete`."""
        return bool(await self._source.delete(self._codec.key_of(id), timeout=timeout))

    @overload
    async def pop(self, id: str, *, timeout: Duration | None = None) -> M: ...
    @overload
    async def pop[T](self, id: str, default: T, *, timeout: Duration | None = None) -> M | T: ...
    async def pop(self, id: str, default: object = REQUIRED, *, timeout: Duration | None = None) -> object:
        """Delete the record with this id, and return it. If callers race, only one gets it. See `Records.pop`."""
        return await self._source.run(lambda transaction: self.within(transaction).pop(id, default), timeout=timeout)

    async def update(self, id: str, function: Callable[[M], M], *, timeout: Duration | None = None) -> M:
        """Atomically replace the record with `function(record)`, and return the new record.

        `function` must be a plain function. With `tenure.connect`, it runs in a thread. See `Records.update`.
        """
        record: M = await self._source.run(self._updater(id, function), timeout=timeout)
        return record

    def watch(self, *, after: Cursor | None = None) -> AsyncRecordWatch[M]:
        """Return an asynchronous iterator over the changes to these records. See `Records.watch`."""
        return AsyncRecordWatch(self._source.watch(self._codec.prefix, after=after), self._codec)

    def __repr__(self) -> str:
        return f"<AsyncRecords of {self._codec!r}>"


complete_docstrings(AsyncRecords, Records)
complete_docstrings(RecordWatch, Watch)
complete_docstrings(AsyncRecordWatch, Watch)
