"""`store.json`: the same keys, with values that are stored as JSON text in UTF-8, which any other client can read."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from tenure._api.commands import REQUIRED, or_default
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping

    from tenure._api.commands import Key

__all__ = ["AsyncJsonValues", "JsonSnapshot", "JsonTransaction", "JsonValues", "from_json"]

FLAGS = {b"true": True, b"false": False}  # read by every request, and parsing costs more than the read
encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def to_json(value: object) -> bytes:
    """Encode a value. NaN and infinity are refused, because parsers in other languages refuse them."""
    try:
        return encoder.encode(value).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"value: cannot be stored as JSON: {error}", field="value") from None


def from_json(key: Key, value: bytes | None, default: Any = None) -> Any:
    """Decode the value of `key`. Returns `default` for a missing key."""
    if value is None:
        return default
    if value in FLAGS:
        return FLAGS[value]
    try:
        return json.loads(value)
    except (ValueError, RecursionError) as error:
        raise InvalidArgument(f"the value of {key!r} is not JSON: {error}", reason="not_json") from None


class Reads(Protocol):
    def get(self, key: Key) -> bytes | None: ...
    def keys(self, prefix: Key) -> Iterator[bytes]: ...
    def items(self, prefix: Key) -> Iterator[tuple[bytes, bytes]]: ...


class Writes(Reads, Protocol):
    def set(self, key: Key, value: bytes, *, ex: float | None = None, px: int | None = None) -> None: ...
    def __delitem__(self, key: Key) -> None: ...


class Calls(Writes, Protocol):
    def get(self, key: Key, *, max_age: float | None = None, timeout: float | None = None) -> bytes | None: ...
    def keys(self, prefix: Key, *, max_age: float | None = None, timeout: float | None = None) -> Iterator[bytes]: ...
    def items(
        self, prefix: Key, *, max_age: float | None = None, timeout: float | None = None
    ) -> Iterator[tuple[bytes, bytes]]: ...
    def set(
        self, key: Key, value: bytes, *, ex: float | None = None, px: int | None = None, timeout: float | None = None
    ) -> None: ...
    def set_many(self, pairs: Mapping[Key, bytes], *, timeout: float | None) -> None: ...
    def run(self, function: Callable[[Writes], Any], *, timeout: float | None) -> Any: ...


class AsyncCalls(Protocol):
    def get(self, key: Key, *, max_age: float | None = None, timeout: float | None) -> Awaitable[bytes | None]: ...
    def keys(self, prefix: Key, *, max_age: float | None = None, timeout: float | None) -> AsyncIterator[bytes]: ...
    def items(
        self, prefix: Key, *, max_age: float | None = None, timeout: float | None
    ) -> AsyncIterator[tuple[bytes, bytes]]: ...
    def set(
        self, key: Key, value: bytes, *, ex: float | None, px: int | None, timeout: float | None
    ) -> Awaitable[None]: ...
    def set_many(self, pairs: Mapping[Key, bytes], *, timeout: float | None) -> Awaitable[None]: ...
    def run(self, function: Callable[[Writes], Any], *, timeout: float | None) -> Awaitable[Any]: ...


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

    def items(self, prefix: Key = b"") -> Iterator[tuple[bytes, Any]]:
        """The keys that begin with `prefix`, in order, with their values."""
        return ((key, from_json(key, value)) for key, value in self._raw.items(prefix))

    def __getitem__(self, key: Key) -> Any:
        value = self._raw.get(key)
        if value is None:
            raise KeyError(key)
        return from_json(key, value)

    def __contains__(self, key: Key) -> bool:
        return self._raw.get(key) is not None

    __iter__ = None  # otherwise Python would ask for the keys 0, 1, 2 and so on


class JsonTransaction(JsonSnapshot[W]):
    """The values of a transaction as JSON."""

    def set(self, key: Key, value: Any, *, ex: float | None = None, px: int | None = None) -> None:
        """Set the value of `key`, with a TTL of `ex` seconds or `px` milliseconds."""
        self._raw.set(key, to_json(value), ex=ex, px=px)

    def pop(self, key: Key, default: Any = REQUIRED) -> Any:
        """Delete `key` and return its value. For a missing key, return `default` or raise `KeyError`."""
        if key not in self:
            return or_default(key, None, default)
        value = self[key]
        del self[key]
        return value

    def __setitem__(self, key: Key, value: Any) -> None:
        self.set(key, value)

    def __delitem__(self, key: Key) -> None:
        del self._raw[key]


class JsonValues(JsonTransaction[Calls]):
    """The values of a store as JSON; get it as `store.json`. Each call works like the store's call of that name."""

    def get(self, key: Key, default: Any = None, *, max_age: float | None = None, timeout: float | None = None) -> Any:
        """The value of `key`, or `default` if the key does not exist."""
        return from_json(key, self._raw.get(key, max_age=max_age, timeout=timeout), default)

    def keys(self, prefix: Key = b"", *, max_age: float | None = None, timeout: float | None = None) -> Iterator[bytes]:
        """The keys that begin with `prefix`, in order, whether their values are JSON or not."""
        return self._raw.keys(prefix, max_age=max_age, timeout=timeout)

    def items(
        self, prefix: Key = b"", *, max_age: float | None = None, timeout: float | None = None
    ) -> Iterator[tuple[bytes, Any]]:
        """The keys that begin with `prefix`, in order, with their values."""
        pairs = self._raw.items(prefix, max_age=max_age, timeout=timeout)
        return ((key, from_json(key, value)) for key, value in pairs)

    def set(
        self, key: Key, value: Any, *, ex: float | None = None, px: int | None = None, timeout: float | None = None
    ) -> None:
        """Set the value of `key`, with a TTL of `ex` seconds or `px` milliseconds."""
        self._raw.set(key, to_json(value), ex=ex, px=px, timeout=timeout)

    def set_many(self, pairs: Mapping[str, Any] | Mapping[bytes, Any], *, timeout: float | None = None) -> None:
        """Set several keys at once."""
        self._raw.set_many({key: to_json(value) for key, value in pairs.items()}, timeout=timeout)

    def pop(self, key: Key, default: Any = REQUIRED, *, timeout: float | None = None) -> Any:
        """Delete `key` and return its value. It is a transaction, so that a value that is not JSON stays."""
        return self._raw.run(lambda transaction: JsonTransaction(transaction).pop(key, default), timeout=timeout)


class AsyncJsonValues:
    """The awaitable calls of `JsonValues`; get it as `store.aio.json`."""

    def __init__(self, raw: AsyncCalls) -> None:
        self._raw = raw

    async def get(
        self,
        key: Key,
        default: Any = None,
        *,
        max_age: float | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Any:
        """As `JsonValues.get`."""
        return from_json(key, await self._raw.get(key, max_age=max_age, timeout=timeout), default)

    def keys(
        self, prefix: Key = b"", *, max_age: float | None = None, timeout: float | None = None
    ) -> AsyncIterator[bytes]:
        """As `JsonValues.keys`, for `async for`."""
        return self._raw.keys(prefix, max_age=max_age, timeout=timeout)

    def items(
        self, prefix: Key = b"", *, max_age: float | None = None, timeout: float | None = None
    ) -> AsyncIterator[tuple[bytes, Any]]:
        """As `JsonValues.items`, for `async for`."""
        pairs = self._raw.items(prefix, max_age=max_age, timeout=timeout)
        return ((key, from_json(key, value)) async for key, value in pairs)

    async def set(
        self,
        key: Key,
        value: Any,
        *,
        ex: float | None = None,
        px: int | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> None:
        """As `JsonValues.set`."""
        await self._raw.set(key, to_json(value), ex=ex, px=px, timeout=timeout)

    async def set_many(self, pairs: Mapping[str, Any] | Mapping[bytes, Any], *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """As `JsonValues.set_many`."""
        await self._raw.set_many({key: to_json(value) for key, value in pairs.items()}, timeout=timeout)

    async def pop(self, key: Key, default: Any = REQUIRED, *, timeout: float | None = None) -> Any:  # noqa: ASYNC109
        """As `JsonValues.pop`."""
        return await self._raw.run(lambda transaction: JsonTransaction(transaction).pop(key, default), timeout=timeout)
