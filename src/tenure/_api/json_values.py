"""`store.json`: the same keys, with values that are stored as JSON text in UTF-8, which any other client can read."""

from __future__ import annotations

import functools
import json
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from tenure._api.codec import JsonReads
from tenure._api.commands import REQUIRED, deadline_of, key_list, left_of, or_default, ttl_arguments
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping

    from tenure._api.commands import Key, Milliseconds
    from tenure.config import Duration

__all__ = ["AsyncJsonValues", "JsonSnapshot", "JsonTransaction", "JsonValues", "from_json"]

FLAGS = {b"true": True, b"false": False}  # read by every request, and parsing costs more than the read
MAX_FAST_BYTES = 1024  # shorter text cannot reach the limits on nesting and digits, in which the parsers differ
encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def to_json(value: object) -> bytes:
    """Encode a value. NaN and infinity are refused, because parsers in other languages refuse them."""
    try:
        return encoder.encode(value).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"value: cannot be stored as JSON: {error}", field="value") from None


@functools.cache
def fast_decoder() -> Callable[[bytes], Any] | None:
    """That of msgspec, if it is installed. Its older versions turn large integers into floats."""
    try:
        from msgspec.json import Decoder

        decode = Decoder().decode
        return decode if decode(b"%d" % (10**30 + 1)) == 10**30 + 1 else None
    except (ImportError, ValueError):
        return None


def from_json(key: Key, value: bytes | None, default: Any = None) -> Any:
    """Decode the value of `key`. Returns `default` for a missing key."""
    if value is None:
        return default
    if value in FLAGS:
        return FLAGS[value]
    if len(value) <= MAX_FAST_BYTES and (decode := fast_decoder()) is not None:
        try:
            return decode(value)
        except (ValueError, RecursionError):  # `json` accepts more, such as NaN or UTF-16, and words the error
            pass
    try:
        return json.loads(value)
    except (ValueError, RecursionError) as error:
        raise InvalidArgument(f"the value of {key!r} is not JSON: {error}", reason="not_json") from None


def is_same(one: Any, other: Any) -> bool:
    """Whether two decoded values are equal. Unlike Python, JSON does not take `true` for 1."""
    pairs = [(one, other)]
    while pairs:
        one, other = pairs.pop()
        if isinstance(one, dict) and isinstance(other, dict) and one.keys() == other.keys():
            pairs += ((value, other[name]) for name, value in one.items())
        elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
            pairs += zip(one, other, strict=True)
        elif one != other or isinstance(one, bool) != isinstance(other, bool):
            return False
    return True


# The results of the calls on bytes. Their classes import this module, so it cannot name them.


class Reads(Protocol):
    def get(self, *given: Any, **named: Any) -> bytes | None: ...
    def keys(self, *given: Any, **named: Any) -> Iterator[bytes]: ...
    def items(self, *given: Any, **named: Any) -> Iterator[tuple[bytes, bytes]]: ...


class Writes(Reads, Protocol):
    def set(self, *given: Any, **named: Any) -> None: ...
    def delete(self, *given: Any, **named: Any) -> object: ...
    def __delitem__(self, key: Key) -> None: ...


class Calls(Writes, Protocol):
    def get_many(self, *given: Any, **named: Any) -> list[bytes | None]: ...
    def exists(self, *given: Any, **named: Any) -> bool: ...
    def ttl(self, *given: Any, **named: Any) -> float | None: ...
    def set_many(self, *given: Any, **named: Any) -> None: ...
    def set_if_absent(self, *given: Any, **named: Any) -> bool: ...
    def compare_and_set(self, *given: Any, **named: Any) -> bool: ...
    def increment(self, *given: Any, **named: Any) -> int: ...
    def delete(self, *given: Any, **named: Any) -> int: ...
    def run(self, *given: Any, **named: Any) -> Any: ...
    def expire(self, *given: Any, **named: Any) -> bool: ...
    def persist(self, *given: Any, **named: Any) -> bool: ...


class AsyncCalls(Protocol):
    def get(self, *given: Any, **named: Any) -> Awaitable[bytes | None]: ...
    def get_many(self, *given: Any, **named: Any) -> Awaitable[list[bytes | None]]: ...
    def exists(self, *given: Any, **named: Any) -> Awaitable[bool]: ...
    def ttl(self, *given: Any, **named: Any) -> Awaitable[float | None]: ...
    def keys(self, *given: Any, **named: Any) -> AsyncIterator[bytes]: ...
    def items(self, *given: Any, **named: Any) -> AsyncIterator[tuple[bytes, bytes]]: ...
    def set(self, *given: Any, **named: Any) -> Awaitable[None]: ...
    def set_many(self, *given: Any, **named: Any) -> Awaitable[None]: ...
    def set_if_absent(self, *given: Any, **named: Any) -> Awaitable[bool]: ...
    def compare_and_set(self, *given: Any, **named: Any) -> Awaitable[bool]: ...
    def increment(self, *given: Any, **named: Any) -> Awaitable[int]: ...
    def delete(self, *given: Any, **named: Any) -> Awaitable[int]: ...
    def run(self, *given: Any, **named: Any) -> Awaitable[Any]: ...
    def expire(self, *given: Any, **named: Any) -> Awaitable[bool]: ...
    def persist(self, *given: Any, **named: Any) -> Awaitable[bool]: ...


R = TypeVar("R", bound=Reads)
W = TypeVar("W", bound=Writes)


class JsonSnapshot(Generic[R]):
    """The values of a snapshot as JSON. Each read returns a new object; a value that is not JSON raises an error."""

    def __init__(self, raw: R) -> None:
        self._raw = raw

    def get(self, key: Key, default: Any = None) -> Any:
        """The value of `key`, or `default` if the key does not exist."""
        return from_json(key, self._raw.get(key), default)

    def keys(self, prefix: Key = b"") -> Iterator[bytes]:
        """The keys that begin with `prefix`, in order, whether their values are JSON or not."""
        return self._raw.keys(prefix)

    def items(
        self,
        prefix: Key = b"",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Iterator[tuple[bytes, Any]]:
        """The keys that begin with `prefix`, in order, with their values; see `Snapshot.items`."""
        pairs = self._raw.items(prefix, start=start, stop=stop, reverse=reverse, limit=limit)
        return ((key, from_json(key, value)) for key, value in pairs)

    def __getitem__(self, key: Key) -> Any:
        value = self._raw.get(key)
        if value is None:
            raise KeyError(key)
        return from_json(key, value)

    def __contains__(self, key: Key) -> bool:
        return self._raw.get(key) is not None

    __iter__ = None  # otherwise Python would ask for the keys 0, 1, 2 and so on


class JsonMapping(JsonSnapshot[W]):
    """What the JSON values of a transaction and of a store have in common."""

    def set(self, key: Key, value: Any, *, ex: Duration | None = None, px: Milliseconds | None = None) -> None:
        """Set the value of `key`, with a TTL of `ex` seconds or `px` milliseconds."""
        self._raw.set(key, to_json(value), ex=ex, px=px)

    def __setitem__(self, key: Key, value: Any) -> None:
        self.set(key, value)

    def __delitem__(self, key: Key) -> None:
        del self._raw[key]


class JsonTransaction(JsonMapping[W]):
    """The values of a transaction as JSON."""

    def delete(self, key: Key) -> None:
        """Delete `key` if it exists."""
        self._raw.delete(key)

    def pop(self, key: Key, default: Any = REQUIRED) -> Any:
        """Delete `key` and return its value. For a missing key, return `default` or raise `KeyError`."""
        if key not in self:
            return or_default(key, None, default)
        value = self[key]
        del self[key]
        return value


class JsonValues(JsonReads, JsonMapping[Calls]):
    """The values of a store as JSON; get it as `store.json`. Each call works like the store's call of that name."""

    def __init__(self, raw: Calls) -> None:
        JsonMapping.__init__(self, raw)
        JsonReads.__init__(self, raw, from_json)

    def get_many(
        self, keys: Iterable[Key], *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> list[Any]:
        """The values of `keys`, all of the same instant; None for a key that does not exist."""
        names = key_list(keys)
        return list(map(from_json, names, self._raw.get_many(names, max_age=max_age, timeout=timeout)))

    def exists(self, key: Key, *, timeout: Duration | None = None) -> bool:
        """Whether `key` has a value, which may be `null`."""
        return self._raw.exists(key, timeout=timeout)

    def ttl(self, key: Key, *, timeout: Duration | None = None) -> float | None:
        """Return the remaining TTL of `key` in seconds: `math.inf` if it has none, None if the key does not exist."""
        return self._raw.ttl(key, timeout=timeout)

    def keys(
        self, prefix: Key = b"", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> Iterator[bytes]:
        """The keys that begin with `prefix`, in order, whether their values are JSON or not."""
        return self._raw.keys(prefix, max_age=max_age, timeout=timeout)

    def items(
        self,
        prefix: Key = b"",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        max_age: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[tuple[bytes, Any]]:
        """The keys that begin with `prefix`, in order, with their values; see `Snapshot.items`."""
        pairs = self._raw.items(
            prefix, start=start, stop=stop, reverse=reverse, limit=limit, max_age=max_age, timeout=timeout
        )
        return ((key, from_json(key, value)) for key, value in pairs)

    def set(
        self,
        key: Key,
        value: Any,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Set the value of `key`, with a TTL of `ex` seconds or `px` milliseconds."""
        self._raw.set(key, to_json(value), ex=ex, px=px, timeout=timeout)

    def set_many(self, pairs: Mapping[str, Any] | Mapping[bytes, Any], *, timeout: Duration | None = None) -> None:
        """Set several keys at once."""
        self._raw.set_many({key: to_json(value) for key, value in pairs.items()}, timeout=timeout)

    def set_if_absent(
        self,
        key: Key,
        value: Any,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the value of `key` if it does not exist. Returns whether it was set."""
        return self._raw.set_if_absent(key, to_json(value), ex=ex, px=px, timeout=timeout)

    def compare_and_set(
        self,
        key: Key,
        expected: Any,
        value: Any,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the value of `key` if it is `expected` now. Returns whether it was set.

        Values are compared after decoding, so spacing and the order of fields do not matter. None matches `null` and a
        missing key, since `get` returns None for both.
        """
        wanted, text, deadline = json.loads(to_json(expected)), to_json(value), deadline_of(timeout)
        ttl_arguments(ex, px)  # a wrong TTL raises whatever the key holds
        while is_same(from_json(key, stored := self._raw.get(key, timeout=left_of(deadline))), wanted):
            if self._raw.compare_and_set(key, stored, text, ex=ex, px=px, timeout=left_of(deadline)):
                return True
        return False

    def increment(
        self, key: Key, delta: int = 1, *, ex: Duration | None = None, timeout: Duration | None = None
    ) -> int:
        """Add `delta` to the whole number at `key`; see `KeyValue.increment`. Returns the sum."""
        return self._raw.increment(key, delta, ex=ex, timeout=timeout)

    def delete(self, *keys: Key, timeout: Duration | None = None) -> int:
        """Delete the keys. Returns how many existed."""
        return self._raw.delete(*keys, timeout=timeout)

    def pop(self, key: Key, default: Any = REQUIRED, *, timeout: Duration | None = None) -> Any:
        """Delete `key` and return its value. It is a transaction, so that a value that is not JSON stays."""
        return self._raw.run(lambda transaction: JsonTransaction(transaction).pop(key, default), timeout=timeout)

    def expire(
        self,
        key: Key,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        nx: bool = False,
        xx: bool = False,
        gt: bool = False,
        lt: bool = False,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the TTL of `key`; see `KeyValue.expire`. Returns whether it was set."""
        return self._raw.expire(key, ex=ex, px=px, nx=nx, xx=xx, gt=gt, lt=lt, timeout=timeout)

    def persist(self, key: Key, *, timeout: Duration | None = None) -> bool:
        """Remove the TTL of `key`. Returns whether it had one."""
        return self._raw.persist(key, timeout=timeout)


class AsyncJsonValues:
    """The awaitable calls of `JsonValues`; get it as `store.aio.json`."""

    def __init__(self, raw: AsyncCalls) -> None:
        self._raw = raw

    async def get(
        self, key: Key, default: Any = None, *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> Any:
        """As `JsonValues.get`."""
        return from_json(key, await self._raw.get(key, max_age=max_age, timeout=timeout), default)

    async def get_many(
        self, keys: Iterable[Key], *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> list[Any]:
        """As `JsonValues.get_many`."""
        names = key_list(keys)
        return list(map(from_json, names, await self._raw.get_many(names, max_age=max_age, timeout=timeout)))

    async def exists(self, key: Key, *, timeout: Duration | None = None) -> bool:
        """As `JsonValues.exists`."""
        return await self._raw.exists(key, timeout=timeout)

    async def ttl(self, key: Key, *, timeout: Duration | None = None) -> float | None:
        """As `JsonValues.ttl`."""
        return await self._raw.ttl(key, timeout=timeout)

    def keys(
        self, prefix: Key = b"", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> AsyncIterator[bytes]:
        """As `JsonValues.keys`, for `async for`."""
        return self._raw.keys(prefix, max_age=max_age, timeout=timeout)

    def items(
        self,
        prefix: Key = b"",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        max_age: Duration | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[tuple[bytes, Any]]:
        """As `JsonValues.items`, for `async for`."""
        pairs = self._raw.items(
            prefix, start=start, stop=stop, reverse=reverse, limit=limit, max_age=max_age, timeout=timeout
        )
        return ((key, from_json(key, value)) async for key, value in pairs)

    async def set(
        self,
        key: Key,
        value: Any,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """As `JsonValues.set`."""
        await self._raw.set(key, to_json(value), ex=ex, px=px, timeout=timeout)

    async def set_many(
        self, pairs: Mapping[str, Any] | Mapping[bytes, Any], *, timeout: Duration | None = None
    ) -> None:
        """As `JsonValues.set_many`."""
        await self._raw.set_many({key: to_json(value) for key, value in pairs.items()}, timeout=timeout)

    async def set_if_absent(
        self,
        key: Key,
        value: Any,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """As `JsonValues.set_if_absent`."""
        return await self._raw.set_if_absent(key, to_json(value), ex=ex, px=px, timeout=timeout)

    async def compare_and_set(
        self,
        key: Key,
        expected: Any,
        value: Any,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """As `JsonValues.compare_and_set`."""
        wanted, text, deadline = json.loads(to_json(expected)), to_json(value), deadline_of(timeout)
        ttl_arguments(ex, px)
        while is_same(from_json(key, stored := await self._raw.get(key, timeout=left_of(deadline))), wanted):
            if await self._raw.compare_and_set(key, stored, text, ex=ex, px=px, timeout=left_of(deadline)):
                return True
        return False

    async def increment(
        self, key: Key, delta: int = 1, *, ex: Duration | None = None, timeout: Duration | None = None
    ) -> int:
        """As `JsonValues.increment`."""
        return await self._raw.increment(key, delta, ex=ex, timeout=timeout)

    async def delete(self, *keys: Key, timeout: Duration | None = None) -> int:
        """As `JsonValues.delete`."""
        return await self._raw.delete(*keys, timeout=timeout)

    async def pop(self, key: Key, default: Any = REQUIRED, *, timeout: Duration | None = None) -> Any:
        """As `JsonValues.pop`."""
        return await self._raw.run(lambda transaction: JsonTransaction(transaction).pop(key, default), timeout=timeout)

    async def expire(
        self,
        key: Key,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        nx: bool = False,
        xx: bool = False,
        gt: bool = False,
        lt: bool = False,
        timeout: Duration | None = None,
    ) -> bool:
        """As `JsonValues.expire`."""
        return await self._raw.expire(key, ex=ex, px=px, nx=nx, xx=xx, gt=gt, lt=lt, timeout=timeout)

    async def persist(self, key: Key, *, timeout: Duration | None = None) -> bool:
        """As `JsonValues.persist`."""
        return await self._raw.persist(key, timeout=timeout)
