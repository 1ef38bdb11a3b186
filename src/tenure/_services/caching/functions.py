"""The decorator that `store.cached` returns, and the wrappers that it creates.

The wrappers serve cache hits from local memory while a leader's lease or a follower's read grant makes that safe. All
other calls go to a `Computation`, which queries the store and computes the value if it is missing.
"""

import functools
import inspect
from dataclasses import dataclass
from typing import Any, overload
from weakref import WeakKeyDictionary
lazy from collections.abc import Callable

from tenure._api.codec import UNDECIDED, LeaseReads
from tenure._api.databases import Database
from tenure._api.eviction_marks import FALLBACK_BY_DEFAULT, RESULTS_BY_DEFAULT
from tenure._process.signals import is_from_signal_handler
from tenure._services.caching.circuit_breaker import logger
from tenure._services.caching.computation import MISSING, Computation, is_listed, side_key, try_load
from tenure._services.caching.digests import digest_of
from tenure._services.caching.invalidation import Invalidator
from tenure._services.caching.keys import MAX_MEMOIZED_KEYS, PREFIX, KeyBuilder, is_small_scalar
from tenure._services.caching.methods import Method, may_be_method
from tenure._services.caching.ownership import NameOwnership
from tenure._services.caching.protocols import Cached
from tenure._services.caching.serializers import SERIALIZERS, new_ending, signature_of
from tenure.config import refuse
lazy from tenure._api.backend import Backend
lazy from tenure._services.caching.computation import Policy
lazy from tenure._services.caching.protocols import Inferred, InferredMethod, TakesSelf
lazy from tenure._services.caching.store_calls import AsyncCalls

type Reader = Callable[[tuple[Any, ...], dict[str, Any]], tuple[Entry, Any]]

UNSTORED = signature_of(b"", b"")  # the signature of a result that only passes through the serializer
SHARED_DATABASE_WARNING = (
    "database %d has keys other than cached results, and the leader runs an older release that would evict them too, "
    "so `cached` does not mark it as evictable: upgrade all members, or pass a different `database`"
)

has_other_keys: WeakKeyDictionary[Backend, dict[int, bool]] = WeakKeyDictionary()


@dataclass(slots=True)
class Entry:
    """How to read and write the result of one call.

    Attributes:
        key, index: see `Call`. `key` is None if the call must not be cached.
        keys: the keys that a cache hit reads.
        reads: the reader for the group that owns them.
        signature: ends the results that this call stores and accepts.
        listing: the last value of the index that listed `key`, which spares a hit the search.
    """

    key: bytes | None
    index: bytes
    keys: list[bytes]
    reads: LeaseReads
    signature: bytes
    load: Callable[[bytes], Any]
    listing: object = NotImplemented


async def mark_evictable(calls: AsyncCalls) -> None:
    """Mark the cached results as evictable. An older leader gets a mark only if the database has no other keys."""
    if await calls.mark(database := calls.data.number, RESULTS_BY_DEFAULT):
        return
    known = has_other_keys.setdefault(calls.data.backend, {})
    if database not in known:
        is_shared = not await calls.has_only(PREFIX)
        if is_shared and database not in known:  # check again, since concurrent misses can race to get here
            logger.warning(SHARED_DATABASE_WARNING, database)
        known[database] = is_shared
    if not known[database]:
        await calls.mark(database, FALLBACK_BY_DEFAULT)


class Decorator:
    """The decorator that `store.cached(...)` returns.

    Applying the decorator does not access the store, so it does not cause a lazy store to open.
    """

    def __init__(
        self, store: Any, policy: Policy, *, name: str | None, serializer: str, database: int, timeout_s: float | None
    ) -> None:
        self._store, self._policy, self._name = store, policy, name
        self._serializer, self._database, self._timeout_s = serializer, database, timeout_s

    @overload
    def __call__[S, **P, R](self, function: TakesSelf[S, P, R]) -> InferredMethod[S, P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R]) -> Inferred[P, R]: ...
    def __call__(self, function: Callable[..., Any]) -> Any:
        """Wrap a function or coroutine function so that its results are cached."""
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise refuse("function", "a generator function cannot be cached: return a list instead")
        keys = KeyBuilder(function, self._name, self._serializer)
        may_cache: Callable[[], bool] = lambda: True  # noqa: E731
        if self._name is None:
            may_cache = NameOwnership(function, keys.name, self._serializer, self._store, self._database).owns_name
        is_async = inspect.iscoroutinefunction(function)
        results = SERIALIZERS[self._serializer](function)
        read = self._reader(function, keys, may_cache, results.loader)
        call = (self._wrap_async if is_async else self._wrap)(function, read, results.dump)
        invalidation = Invalidator(self._store, keys, self._database, self._timeout_s)
        invalidate, bound, everything = invalidation.functions_async() if is_async else invalidation.functions()
        invalidate.__doc__, everything.__doc__ = Cached.invalidate.__doc__, Cached.invalidate_all.__doc__
        vars(functools.update_wrapper(call, function)).update(invalidate=invalidate, invalidate_all=everything)
        if not may_be_method(function):
            return call
        vars(call).update(_invalidate=invalidate, _invalidate_bound=bound)
        return Method(call)

    def _data(self, key: bytes) -> Database:
        groups = self._store._groups
        return Database(groups.sole_backend or groups.owner_of_keys([key]), self._database, self._timeout_s)

    def _computation(self, data: Database, key: bytes, entry: Entry) -> Computation:
        return Computation(data, key, self._policy, entry.load, entry.index, entry.signature)

    def _load_side_entry(self, entry: Entry, main: bytes) -> Any:
        """Return the result in the call's side entry, given the main value. `MISSING` if it is not in memory."""
        if entry.key is None or (key := side_key(entry.key, main, entry.signature)) is None:
            return MISSING
        if (view := entry.reads._view_now([*entry.keys, key])) is UNDECIDED:
            return MISSING
        value = view.get(key, False, self._database)
        return MISSING if value is None or value is UNDECIDED else try_load(entry.load, key, value)

    def _reader(
        self,
        function: Callable[..., object],
        keys: KeyBuilder,
        may_cache: Callable[[], bool],
        loader: Callable[[bytes], Callable[[bytes], Any]],
    ) -> Reader:
        """Return a function that looks up a call's result in local memory. This is the hot path.

        The function returns the call's `Entry` and the cached value. The value is None on a miss, or if the read would
        require contacting the leader.
        """
        remembered: dict[object, Entry] = {}
        store, database = self._store, self._database
        digest = functools.cache(lambda: digest_of(function, store))

        @functools.lru_cache(MAX_MEMOIZED_KEYS)
        def signed(variant: bytes) -> tuple[bytes, Callable[[bytes], Any]]:
            return (signature := signature_of(digest(), variant)), loader(signature)

        def look_up(call: object, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Entry:
            if (found := keys.of(args, kwargs)) is None or not may_cache():
                return Entry(None, b"", [], store, UNSTORED, loader(UNSTORED))
            key, index, variant = found
            reads = store if store._groups.sole_backend else LeaseReads(*self._data(key).backend.lease_source)
            entry = Entry(key, index, [key, index] if index else [key], reads, *signed(variant))
            if all(map(is_small_scalar, (*args, *kwargs.values()))):
                if len(remembered) >= MAX_MEMOIZED_KEYS:
                    remembered.clear()
                remembered[call] = entry
            return entry

        def read(args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Entry, Any]:
            # Include the types, since 1 == True.
            call: object = (args, type(args[0])) if len(args) == 1 else (args, *map(type, args))
            if kwargs:
                call = (call, *kwargs.items(), *map(type, kwargs.values()))
            try:
                entry = remembered.get(call)
            except TypeError:  # an argument cannot be hashed
                entry = None
            if entry is None:
                entry = look_up(call, args, kwargs)
            if (key := entry.key) is None or (view := entry.reads._view_now(entry.keys)) is UNDECIDED:
                return entry, None
            if (index := entry.index) and (listed := view.get(index, False, database)) != entry.listing:
                if listed is UNDECIDED or not is_listed(key, listed):
                    return entry, None
                entry.listing = listed
            value = view.get(key, False, database)
            return entry, None if value is UNDECIDED else value

        return read

    def _wrap(self, function: Callable[..., Any], read: Reader, dump: Callable[[Any, bytes], bytes]) -> Any:
        def miss(entry: Entry, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
            def compute() -> bytes:
                return dump(function(*args, **kwargs), new_ending(entry.signature))

            if (key := entry.key) is None:
                return entry.load(compute())
            return self._computation(self._data(key), key, entry).result(compute)

        def call(*args: Any, **kwargs: Any) -> Any:
            entry, value = read(args, kwargs)
            if value is not None:
                try:
                    return entry.load(value)
                except Exception as error:  # another signature, or a bad entry that `Computation` will replace
                    if is_from_signal_handler(error):
                        raise
                if (result := self._load_side_entry(entry, value)) is not MISSING:
                    return result
            return miss(entry, args, kwargs)

        return call

    def _wrap_async(self, function: Callable[..., Any], read: Reader, dump: Callable[[Any, bytes], bytes]) -> Any:
        async def miss(entry: Entry, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
            async def compute() -> bytes:
                return dump(await function(*args, **kwargs), new_ending(entry.signature))

            if (key := entry.key) is None:
                return entry.load(await compute())
            (data := self._data(key)).backend.check_async()
            return await self._computation(data, key, entry).result_async(compute)

        async def call(*args: Any, **kwargs: Any) -> Any:
            entry, value = read(args, kwargs)
            if value is not None:
                try:
                    return entry.load(value)
                except Exception as error:
                    if is_from_signal_handler(error):
                        raise
                if (result := self._load_side_entry(entry, value)) is not MISSING:
                    return result
            return await miss(entry, args, kwargs)

        return call
