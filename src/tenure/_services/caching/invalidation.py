"""`Invalidator`: deletes the entries of one cached function. Thread-safe.

See `computation.py` for why an invalidated result can never reappear.
"""

from typing import Any
lazy from collections.abc import Callable

from tenure._api.databases import Database
from tenure._api.deletions import Deletions
from tenure._process.shielding import in_thread
from tenure._services.caching.computation import CLAIM_PREFIX, PREVIOUS_PREFIX, entry_keys
from tenure._services.caching.keys import HASH_CHARACTERS, INDEX_PREFIX
from tenure.errors import SpansGroups
lazy from tenure._api.backend import Backend
lazy from tenure._services.caching.keys import KeyBuilder


class Invalidator:
    """Implements `invalidate` and `invalidate_all` for one cached function."""

    def __init__(self, store: Any, keys: KeyBuilder, database: int, timeout_s: float | None) -> None:
        self._store, self._keys, self._database, self._timeout_s = store, keys, database, timeout_s

    def functions(self) -> tuple[Callable[..., object], ...]:
        """Return `invalidate`, a variant of it for methods (taking the instance first), and `invalidate_all`."""

        def delete(keys: list[bytes]) -> None:
            with Deletions() as deletions:
                for data, names in self._split_by_group(keys):
                    deletions.count += data.write(b"DEL", *names)

        def invalidate(*args: Any, **kwargs: Any) -> None:
            delete(self._keys.keys_to_invalidate(args, kwargs))

        def invalidate_bound(instance: object, /, *args: Any, **kwargs: Any) -> None:
            delete(self._keys.keys_to_invalidate((instance, *args), kwargs))

        def invalidate_all() -> None:
            self._delete_all()

        return invalidate, invalidate_bound, invalidate_all

    def functions_async(self) -> tuple[Callable[..., object], ...]:
        """Return the asyncio versions of `functions`."""

        async def delete(keys: list[bytes]) -> None:
            with Deletions() as deletions:
                for data, names in self._split_by_group(keys):
                    deletions.count += await data.write_async(b"DEL", *names)

        async def invalidate(*args: Any, **kwargs: Any) -> None:
            await delete(self._keys.keys_to_invalidate(args, kwargs))

        async def invalidate_bound(instance: object, /, *args: Any, **kwargs: Any) -> None:
            await delete(self._keys.keys_to_invalidate((instance, *args), kwargs))

        async def invalidate_all() -> None:
            await in_thread(self._delete_all)

        return invalidate, invalidate_bound, invalidate_all

    def _delete_all(self) -> None:
        """Delete all entries, a page at a time.

        Claims are deleted first. Once they are gone, any earlier computation has either lost its claim or already
        published its value and stale copy, which the later passes delete.
        """
        families = (CLAIM_PREFIX, b"", PREVIOUS_PREFIX, INDEX_PREFIX)
        with Deletions() as deletions:
            for data in map(self._data, self._store._groups.backends):
                for prefix in (family + own_prefix for family in families for own_prefix in self._keys.prefixes):
                    size = len(prefix) + HASH_CHARACTERS  # the name of another function may begin with this prefix
                    deletions.count += data.delete_all(key for key in data.keys(prefix) if len(key) == size)

    def _data(self, backend: Backend) -> Database:
        return Database(backend, self._database, self._timeout_s)

    def _split_by_group(self, keys: list[bytes]) -> list[tuple[Database, list[bytes]]]:
        groups = self._store._groups
        # An index is in the group of the results that it lists, which can be any.
        names = {backend: [INDEX_PREFIX + key for key in keys] for backend in groups.backends}
        for key in keys:
            try:
                names.setdefault(groups.sole_backend or groups.owner_of_keys([key]), []).extend(entry_keys(key))
            # The alternative key belongs to another group, so this single-group store cannot have cached it.
            except SpansGroups:
                if key is keys[0]:
                    raise
        return [(self._data(backend), group_keys) for backend, group_keys in names.items()]
