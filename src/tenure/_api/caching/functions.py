"""The decorator that `store.cached` returns, and the functions that it makes.

A cache hit is answered here if a read lease, the leader's or one granted to a follower, allows reading the copy of the
store in local memory. Every other call goes to a `Computation`, which asks the store and computes a missing value.
"""

from __future__ import annotations

import functools
import inspect
import json
import pickle
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, TypeAlias, TypeVar, overload
from weakref import WeakKeyDictionary

from tenure._api import eviction_marks
from tenure._api.caching.computation import Computation, keys_of
from tenure._api.caching.keys import PREFIX, Keys, is_small_scalar
from tenure._api.caching.outages import logger
from tenure._api.codec import UNDECIDED, LeaseReads
from tenure._api.databases import Database
from tenure._api.json_values import to_json
from tenure._docstrings import complete_docstrings
from tenure.config import refuse
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from tenure._api.backend import Backend
    from tenure._api.caching.computation import Policy

__all__ = ["SERIALIZERS", "AsyncCached", "Cached", "Decorator", "mark_evictable"]

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)
Entry: TypeAlias = "tuple[bytes, list[bytes], LeaseReads]"  # the key, `[key]`, and the reader of the key's group

MAX_REMEMBERED = 4096  # keys of one function
PICKLE_PROTOCOL = 5  # every supported Python reads it
SHARED_DATABASE = (
    "database %d has other keys, so `cached` does not make it evictable. If it did so before they came, they can be "
    "evicted: pass another `database`, and check `CONFIG GET evictable-databases`"
)

parse_json = json.JSONDecoder().raw_decode  # `json.loads` would take most of a hit's time
has_other_keys: WeakKeyDictionary[Backend, dict[int, bool]] = WeakKeyDictionary()


class Cached(Protocol[P, R_co]):
    """A function whose results are cached in the store. The decorator `store.cached(...)` returns it."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the stored result of a call, or compute and store it. The function's exceptions reach the caller.

        Args:
            *args: the positional arguments of the call.
            **kwargs: its keyword arguments.

        Raises:
            InvalidArgument: an argument's type cannot be part of a cache key, or the result is not JSON.
        """

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Delete the stored result of a call. No later call gets a result whose computation began before.

        Args:
            *args: the positional arguments of the call.
            **kwargs: its keyword arguments.

        Raises:
            Timeout, OutcomeUnknown: the store has not answered, so the result may still be there.
        """


class AsyncCached(Protocol[P, R_co]):
    """A coroutine function whose results are cached in the store. The decorator `store.cached(...)` returns it."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]:
        """Return the stored result of a call, or compute and store it. The function's exceptions reach the caller.

        See `Cached.__call__`.
        """

    async def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Delete the stored result of a call. No later call gets a result whose computation began before.

        See `Cached.invalidate`.
        """


complete_docstrings(AsyncCached, Cached)


def dump_json(result: object) -> bytes:
    try:
        return to_json(result)
    except InvalidArgument as error:
        raise InvalidArgument(f'{error}: return plain data, or pass serializer="pickle"', field="value") from None


SERIALIZERS: dict[str, tuple[Callable[[Any], bytes], Callable[[bytes], Any]]] = {
    "json": (dump_json, lambda value: parse_json(value.decode())[0]),
    "pickle": (functools.partial(pickle.dumps, protocol=PICKLE_PROTOCOL), pickle.loads),
}


def mark_evictable(data: Database) -> None:
    """Mark the cache's database as evictable, unless it also holds keys that do not belong to `cached`.

    The mark would let the store evict those keys, too.
    """
    known = has_other_keys.setdefault(data.backend, {})
    if data.number not in known:
        known[data.number] = not data.has_only(PREFIX)
        if known[data.number]:
            logger.warning(SHARED_DATABASE, data.number)
    if not known[data.number]:
        eviction_marks.mark(data.backend, data.number, None, data.timeout_s)


class Decorator:
    """The decorator that `store.cached(...)` returns.

    Decorating makes no call to the store, so a store that opens on first use stays unopened.
    """

    def __init__(
        self, store: Any, policy: Policy, *, name: str | None, serializer: str, database: int, timeout_s: float | None
    ) -> None:
        self._store, self._policy, self._name = store, policy, name
        self._serializer, self._database, self._timeout_s = serializer, database, timeout_s

    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]]) -> AsyncCached[P, R]: ...  # type: ignore[overload-overlap]
    @overload
    def __call__(self, function: Callable[P, R]) -> Cached[P, R]: ...
    def __call__(self, function: Callable[..., Any]) -> Any:
        """Return the cached form of a function or a coroutine function."""
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise refuse("function", "is a generator, which has no result to store: return a list")
        keys = Keys(function, self._name, self._serializer)
        wrap = self._wrap_async if inspect.iscoroutinefunction(function) else self._wrap
        call, invalidate = wrap(function, keys, self._reader(keys))
        invalidate.__doc__ = Cached.invalidate.__doc__
        functools.update_wrapper(call, function).__dict__["invalidate"] = invalidate
        return call

    def _data(self, key: bytes) -> Database:
        groups = self._store._groups
        return Database(groups.sole or groups.writer_of([key]), self._database, self._timeout_s)

    def _reader(self, keys: Keys) -> Callable[[tuple[Any, ...], dict[str, Any]], tuple[bytes, Any]]:
        """Return the function that looks a call up in local memory, which is the hot path.

        That function returns the call's key and the cached value. The value is None after a miss, or if local memory
        cannot answer without asking the leader.
        """
        remembered: dict[object, Entry] = {}
        store, database = self._store, self._database

        def look_up(call: object, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Entry:
            key = keys.of(args, kwargs)
            reads = store if store._groups.sole else LeaseReads(*self._data(key).backend.lease_source)
            entry = (key, [key], reads)
            if all(map(is_small_scalar, (*args, *kwargs.values()))):
                if len(remembered) >= MAX_REMEMBERED:
                    remembered.clear()
                remembered[call] = entry
            return entry

        def read(args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[bytes, Any]:
            call: object = (args, type(args[0])) if len(args) == 1 else (args, *map(type, args))  # 1 equals True
            if kwargs:
                call = (call, *kwargs.items(), *map(type, kwargs.values()))
            try:
                entry = remembered.get(call)
            except TypeError:  # an argument cannot be hashed
                entry = None
            key, alone, reads = entry or look_up(call, args, kwargs)
            view = reads._view_now(alone)
            if view is UNDECIDED or (value := view.get(key, False, database)) is UNDECIDED:
                return key, None
            return key, value

        return read

    def _wrap(self, function: Callable[..., Any], keys: Keys, read: Callable[..., tuple[bytes, Any]]) -> Any:
        dump, load = SERIALIZERS[self._serializer]

        def miss(key: bytes, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
            return Computation(self._data(key), key, self._policy).result(lambda: dump(function(*args, **kwargs)))

        def call(*args: Any, **kwargs: Any) -> Any:
            key, value = read(args, kwargs)
            return load(miss(key, args, kwargs) if value is None else value)

        def invalidate(*args: Any, **kwargs: Any) -> None:
            key = keys.of(args, kwargs)
            self._data(key).write(b"DEL", *keys_of(key))

        return call, invalidate

    def _wrap_async(self, function: Callable[..., Any], keys: Keys, read: Callable[..., tuple[bytes, Any]]) -> Any:
        dump, load = SERIALIZERS[self._serializer]

        async def miss(key: bytes, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
            async def compute() -> bytes:
                return dump(await function(*args, **kwargs))

            (data := self._data(key)).backend.check_async()
            return await Computation(data, key, self._policy).result_async(compute)

        async def call(*args: Any, **kwargs: Any) -> Any:
            key, value = read(args, kwargs)
            return load(await miss(key, args, kwargs) if value is None else value)

        async def invalidate(*args: Any, **kwargs: Any) -> None:
            key = keys.of(args, kwargs)
            await self._data(key).write_async(b"DEL", *keys_of(key))

        return call, invalidate
