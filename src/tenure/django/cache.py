"""`TenureCache`: Django's cache in a Redis database of the store. It answers and stores as `RedisCache` does."""

from __future__ import annotations

import contextlib
import pickle
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from tenure._api import commands, eviction_marks
from tenure._api.codec import UNDECIDED
from tenure._api.databases import DATABASES, Database
from tenure.config import timeout_seconds
from tenure.django._stores import opened, store_of
from tenure.errors import InvalidArgument, StoreFull

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from tenure._api.backend import Backend

__all__ = ["TenureCache"]

OPTIONS = ("database", "evictable", "max_age", "timeout", "serializer")
PICKLED = pickle.PROTO[0]
CACHE_SESSIONS = "django.contrib.sessions.backends.cache"

T = TypeVar("T")


def has_sessions(alias: str) -> bool:
    """Whether this cache has the only copy of the project's sessions."""
    if alias != settings.SESSION_CACHE_ALIAS:
        return False
    with contextlib.suppress(ImportError):  # Django reports it
        return any(
            one.__module__ == CACHE_SESSIONS for one in import_string(f"{settings.SESSION_ENGINE}.SessionStore").__mro__
        )
    return False


def configured_caches() -> Iterator[tuple[str, type[TenureCache], Mapping[str, Any]]]:
    """The alias, the backend and the parameters of each of the project's caches whose backend is tenure's."""
    for alias, params in settings.CACHES.items() if settings.configured else ():
        try:
            backend = import_string(params.get("BACKEND", ""))
        except ImportError:  # Django reports it
            continue
        if isinstance(backend, type) and issubclass(backend, TenureCache):
            yield alias, backend, params


class Serializer:
    """An `int` is stored as digits, so that the group can add to it. All else is pickled."""

    def dumps(self, value: object) -> bytes | int:
        return value if type(value) is int else pickle.dumps(value, pickle.HIGHEST_PROTOCOL)

    def loads(self, data: bytes) -> Any:
        return pickle.loads(data) if data[0] == PICKLED else int(data)


class TenureCache(BaseCache):
    """The backend "tenure.django.cache.TenureCache". `LOCATION` names another store than the project's.

    Attributes:
        database: the option "database", 1 by default. Database 0 has the project's keys, flags and limits.
        evictable: the option "evictable", or None without it: then entries are evicted, unless they are sessions.
        max_age_s: the option "max_age": `get` and `get_many` may miss the writes of so many seconds.
    """

    def __init__(self, location: Any, params: Mapping[str, Any]) -> None:
        super().__init__(params)
        options = params.get("OPTIONS", {})
        if unknown := sorted(options.keys() - OPTIONS):
            raise ImproperlyConfigured(f"unknown OPTIONS: {', '.join(unknown)}; known are {', '.join(OPTIONS)}")
        self.database: int = options.get("database", 1)
        if type(self.database) is not int or not 0 < self.database < DATABASES:
            raise ImproperlyConfigured("database: expected 1 to 15, since clear() would delete the keys of database 0")
        try:
            self.max_age_s = None if options.get("max_age") is None else commands.max_age_s(options["max_age"])
            self._timeout_s = timeout_seconds(options.get("timeout"))
            serializer = options.get("serializer") or Serializer
            serializer = import_string(serializer) if isinstance(serializer, str) else serializer
        except (InvalidArgument, ImportError) as error:
            raise ImproperlyConfigured(str(error)) from None
        self._serializer = serializer() if callable(serializer) else serializer
        if isinstance(location, list | tuple):  # as for `RedisCache`; several are refused when the store is opened
            location = location[0] if len(location) == 1 else tuple(location)
        self._location = location or None
        self.evictable = bool(options["evictable"]) if "evictable" in options else None

    @cached_property
    def _backend(self) -> Backend:
        backend: Backend = store_of(self._location)._backend
        return backend

    @cached_property
    def _data(self) -> Database:
        return Database(self._backend, self.database, self._timeout_s)

    @cached_property
    def _marks(self) -> dict[int, bool | None]:
        """By database. Those of the store's protected caches come first, since this one's writes could evict them."""
        marks: dict[int, bool | None] = {}
        for alias, backend, params in configured_caches():
            with contextlib.suppress(ImproperlyConfigured):  # raised where that cache is used
                other = backend(params.get("LOCATION", ""), params)
                is_protected = has_sessions(alias) if other.evictable is None else not other.evictable
                if is_protected and other._location == self._location:
                    marks[other.database] = False
        marks.setdefault(self.database, self.evictable)
        return marks

    def _grow(self, write: Callable[..., T], *arguments: object) -> T:
        """Make a write that adds keys."""
        for database, evictable in self._marks.items():
            eviction_marks.mark(self._backend, database, evictable, self._timeout_s)
        try:
            return write(*arguments)
        except StoreFull:
            is_protected = self._marks[self.database] is False
            if is_protected or not eviction_marks.mark_for_older_leader(self._backend, self.database, self._timeout_s):
                raise
        return write(*arguments)

    def _key(self, key: object, version: int | None) -> bytes:
        return commands.key_bytes(self.make_and_validate_key(key, version=version))

    def _dumps(self, value: object) -> bytes:
        data = self._serializer.dumps(value)
        return data if isinstance(data, bytes) else str(data).encode()

    def _ttl(self, timeout: Any) -> tuple[bytes, ...] | None:
        """Return the arguments of `SET` for a timeout, or None if the value expires at once."""
        seconds = self.get_backend_timeout(timeout)
        return () if seconds is None else (b"EX", b"%d" % seconds) if seconds else None

    def get_backend_timeout(self, timeout: Any = DEFAULT_TIMEOUT) -> int | None:
        """Return whole seconds, or None for no TTL."""
        timeout = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if timeout is None else max(0, int(timeout))

    # ----------------------------------------------------------------------------------------------------------- reads

    def get(self, key: object, default: Any = None, version: int | None = None) -> Any:
        """See `BaseCache`."""
        data = self._data.get(self._key(key, version), self.max_age_s)
        return default if data is None else self._serializer.loads(data)

    async def aget(self, key: object, default: Any = None, version: int | None = None) -> Any:
        """See `BaseCache`. A read from memory needs no thread; opening the store does."""
        data = self._data.get_now(self._key(key, version), self.max_age_s) if self._location in opened else UNDECIDED
        if data is UNDECIDED:
            return await super().aget(key, default, version)
        return default if data is None else self._serializer.loads(data)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """See `BaseCache`."""
        names = {self._key(key, version): key for key in keys}
        found = zip(names.values(), self._data.get_many(list(names), self.max_age_s), strict=True)
        return {key: self._serializer.loads(data) for key, data in found if data is not None}

    def has_key(self, key: object, version: int | None = None) -> bool:
        """See `BaseCache`."""
        return self._data.ttl_ms(self._key(key, version)) is not None

    # ---------------------------------------------------------------------------------------------------------- writes

    def add(self, key: object, value: object, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """See `BaseCache`."""
        name, data, ttl = self._key(key, version), self._dumps(value), self._ttl(timeout)
        if ttl is None:
            return self._data.ttl_ms(name) is None
        return bool(self._grow(self._data.write, b"SET", name, data, b"NX", *ttl))

    def set(self, key: object, value: object, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        """See `BaseCache`."""
        name, data, ttl = self._key(key, version), self._dumps(value), self._ttl(timeout)
        self._grow(self._data.write, *((b"DEL", name) if ttl is None else (b"SET", name, data, *ttl)))

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """See `BaseCache`."""
        pairs = {self._key(key, version): self._dumps(value) for key, value in data.items()}
        seconds = self.get_backend_timeout(timeout)
        if pairs and seconds == 0:
            self._data.write(b"DEL", *pairs)
        elif pairs:
            self._grow(self._data.set_many, pairs, (seconds or 0) * 1000)
        return []

    def touch(self, key: object, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """See `BaseCache`."""
        name, seconds = self._key(key, version), self.get_backend_timeout(timeout)
        return bool(self._data.write(*((b"PERSIST", name) if seconds is None else (b"EXPIRE", name, b"%d" % seconds))))

    def incr(self, key: object, delta: int = 1, version: int | None = None) -> int:
        """See `BaseCache`."""
        name = self._key(key, version)
        if (total := self._data.increment(name, delta)) is None:
            raise ValueError(f"Key '{name.decode()}' not found.")
        return total

    def delete(self, key: object, version: int | None = None) -> bool:
        """See `BaseCache`."""
        return bool(self._data.write(b"DEL", self._key(key, version)))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        """See `BaseCache`."""
        if names := [self._key(key, version) for key in keys]:
            self._data.write(b"DEL", *names)

    def clear(self) -> bool:
        """Delete the keys of this cache's database, and no others."""
        self._data.clear()
        return True

    # --------------------------------------------------------------------------------------------------------- asyncio
    # Django would compose these of single reads and writes, which are not atomic. Its other calls use the ones above.

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """As `get_many`."""
        return await sync_to_async(self.get_many)(keys, version)

    async def ahas_key(self, key: object, version: int | None = None) -> bool:
        """As `has_key`."""
        return await sync_to_async(self.has_key)(key, version)

    async def aset_many(
        self,
        data: Mapping[Any, Any],
        timeout: Any = DEFAULT_TIMEOUT,  # noqa: ASYNC109
        version: int | None = None,
    ) -> list[Any]:
        """As `set_many`."""
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def aincr(self, key: object, delta: int = 1, version: int | None = None) -> int:
        """As `incr`."""
        return await sync_to_async(self.incr)(key, delta, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        """As `delete_many`."""
        await sync_to_async(self.delete_many)(keys, version)
