"""`SnapshotRecords` and `TransactionRecords`: records as a snapshot or a transaction sees them."""

from typing import Any, overload
lazy from collections.abc import Callable, Iterable, Iterator

from tenure._api.commands import REQUIRED, value_or_default
from tenure.config import refuse
lazy from tenure._api.commands import Milliseconds
lazy from tenure._services.records.codec import RecordCodec
lazy from tenure.config import Duration

__all__ = ["SnapshotRecords", "TransactionRecords", "WritableRecords"]


class SnapshotRecords[M]:
    """The records in a snapshot, returned by `records.within(snapshot)`. Each read returns a new object."""

    def __init__(self, source: Any, codec: RecordCodec[M]) -> None:
        self._source, self._codec = source, codec

    @overload
    def get(self, id: str, default: None = None) -> M | None: ...
    @overload
    def get[T](self, id: str, default: T) -> M | T: ...
    def get(self, id: str, default: object = None) -> object:
        """Return the record with this id, or `default` if there is none.

        Args:
            id: the record's key without the prefix.
            default: the value to return if the record does not exist.

        Raises:
            InvalidArgument: the stored value does not fit the model.
        """
        stored = self._source.get(key := self._codec.key_of(id))
        return default if stored is None else self._codec.decode(key, stored)

    def get_many(self, ids: Iterable[str]) -> list[M | None]:
        """Return the records with these ids, in the same order, with None for each id that has no record.

        Args:
            ids: the records' keys without the prefix.

        Raises:
            InvalidArgument: a stored value does not fit the model.
        """
        keys = self._codec.keys_of(ids)
        return self._codec.decode_many(keys, self._source.get_many(keys))

    def keys(self, prefix: str = "") -> Iterator[str]:
        """Return an iterator over the ids that begin with `prefix`, in the byte order of their UTF-8."""
        return map(self._codec.id_of, self._source.keys(self._codec.key_of(prefix)))

    def items(
        self,
        prefix: str = "",
        *,
        start: str | None = None,
        stop: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Iterator[tuple[str, M]]:
        """Return an iterator over (id, record) pairs, in the order of `keys`.

        Args:
            prefix: include only the ids that begin with this text.
            start: the lowest id, inclusive.
            stop: the highest id, exclusive.
            reverse: whether to list in descending order.
            limit: the maximum number of records, or None for no limit.

        Raises:
            InvalidArgument: raised during iteration if a stored value does not fit the model.
        """
        pairs = self._source.items(**self._codec.range_of(prefix, start, stop), reverse=reverse, limit=limit)
        return map(self._codec.decode_pair, pairs)

    def ttl(self, id: str) -> float | None:
        """Return the remaining TTL of the record with this `id`: `math.inf` if it has none, None if it is missing."""
        seconds: float | None = self._source.ttl(self._codec.key_of(id))
        return seconds

    def __getitem__(self, id: str) -> M:
        if (stored := self._source.get(key := self._codec.key_of(id))) is None:
            raise KeyError(id)
        return self._codec.decode(key, stored)

    def __contains__(self, id: str) -> bool:
        return self._codec.key_of(id) in self._source

    def __iter__(self) -> Iterator[str]:
        return self.keys()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._codec!r}>"


class WritableRecords[M](SnapshotRecords[M]):
    """Adds assignment and `del`. The base class of `TransactionRecords` and `Records`."""

    def __setitem__(self, id: str, record: M) -> None:
        self._source.set(key := self._codec.key_of(id), self._codec.encode(key, record))

    def __delitem__(self, id: str) -> None:
        try:
            del self._source[self._codec.key_of(id)]
        except KeyError:
            raise KeyError(id) from None


class TransactionRecords[M](WritableRecords[M]):
    """The records in a transaction, returned by `records.within(transaction)`. Writes take effect on commit."""

    def set(
        self, id: str, record: M, *, ex: Duration | None = None, px: Milliseconds | None = None, keep_ttl: bool = False
    ) -> None:
        """Replace the whole record on commit, including any fields that the model does not know.

        Args:
            id: the record's key without the prefix.
            record: an instance of the model.
            ex: the TTL in seconds. By default the record never expires.
            px: the TTL in whole milliseconds, instead of `ex`.
            keep_ttl: keep the record's current expiry time. Cannot be combined with `ex` or `px`.

        Raises:
            InvalidArgument: `record` does not fit the model.
        """
        self._source.set(
            key := self._codec.key_of(id), self._codec.encode(key, record), ex=ex, px=px, keep_ttl=keep_ttl
        )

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
    ) -> bool:
        """Set the TTL of the record with this `id`, counted from the commit. Returns whether it will be set.

        `ex`, `px`, `nx`, `xx`, `gt`, `lt` and the errors are the same as for `Transaction.expire`.
        """
        return bool(self._source.expire(self._codec.key_of(id), ex=ex, px=px, nx=nx, xx=xx, gt=gt, lt=lt))

    def delete(self, id: str) -> None:
        """Delete the record with this `id` on commit, if it exists."""
        self._source.delete(self._codec.key_of(id))

    @overload
    def pop(self, id: str) -> M: ...
    @overload
    def pop[T](self, id: str, default: T) -> M | T: ...
    def pop(self, id: str, default: object = REQUIRED) -> object:
        """Return the record with this id, and delete it on commit.

        Args:
            id: the record's key without the prefix.
            default: the value to return if the record does not exist.

        Raises:
            KeyError: the record does not exist, and no `default` was given.
            InvalidArgument: the stored value does not fit the model.
        """
        if (record := self.get(id)) is None:
            return value_or_default(id, None, default)
        self.delete(id)
        return record

    def update(self, id: str, function: Callable[[M], M]) -> M:
        """Replace the record with `function(record)` on commit, and return the new record.

        The record keeps its TTL, and any stored fields that the model does not know.

        Args:
            id: the record's key without the prefix.
            function: takes the record, and returns the new one.

        Raises:
            KeyError: the record does not exist.
            InvalidArgument: the stored value or the function's result does not fit the model, or the function has
                changed an attribute that is not stored, or replaced a list element that has unknown fields.
        """
        if not callable(function):
            raise refuse("function", f"expected a function that returns the new record, not {type(function).__name__}")
        if (stored := self._source.get(key := self._codec.key_of(id))) is None:
            raise KeyError(id)
        record, encoded = self._codec.update(key, stored, function)
        self._source.set(key, encoded, keep_ttl=True)
        return record
