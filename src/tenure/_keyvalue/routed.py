"""`RoutedKeyValue`: the API of a store that consists of several local or remote groups.

Each group has a *part*: a single-group store that accepts any key, and owns the group's rate limiter.
"""

from functools import partial
lazy from collections.abc import Callable, Iterable, Sequence

from tenure._api.commands import key_bytes
from tenure._api.groups import Groups, require_single_owner
from tenure._keyvalue import KeyValue
from tenure._services.calls import ServiceCalls
from tenure.errors import SpansGroups
lazy from tenure._api.backend import Backend
lazy from tenure._api.commands import Key
lazy from tenure._api.transactions import Transaction
lazy from tenure._core.read_source import ReadHandle
lazy from tenure._services.limits.limiter import Limiter
lazy from tenure._services.registry import Services
lazy from tenure.config import Duration

FOREIGN_NAME_ERROR = (
    "%s may belong to another group, so callers that do not use the same `of(key)` may not see it: "
    "put the same {tag} in its name and in `key`"
)


class ServiceOwner(ServiceCalls):
    """Owns the schedules and settings that a store shares with its views from `of`.

    If the views referred to the store instead, the cycle would keep an abandoned store open until a garbage collection.
    """

    def __init__(self, groups: Groups, parts: Sequence[KeyValue]) -> None:
        self._groups = groups
        self._parts = parts  # the services keep them open


class RoutedKeyValue(KeyValue):
    """Sends each call to the group that owns its key or name."""

    def _init_routing(self, parts: Sequence[KeyValue]) -> None:
        """Set up routing to `parts`. Each subclass's constructor must call this."""
        self._parts = {part._groups.backends[0]: part for part in parts}
        self._views: dict[Backend, KeyValue] = {}
        KeyValue.__init__(self, Groups(tuple(self._parts)), None)
        self._service_owner = ServiceOwner(self._groups, parts)

    @property
    def _background(self) -> Services | None:  # type: ignore[override]
        return self._service_owner._background

    def _services(self) -> Services:
        return self._service_owner._services()

    def _new_view(self, key: Key, part: KeyValue) -> KeyValue:
        return OneGroup(self, key, part)

    def of(self, key: Key) -> KeyValue:
        """Return a store restricted to the group that owns `key`. It raises `SpansGroups` for keys in other groups."""
        owner = self._groups.owner_of(key)
        if owner not in self._views:
            self._views.setdefault(owner, self._new_view(key, self._parts[owner]))
        return self._views[owner]

    def run[T](
        self,
        function: Callable[[Transaction], T],
        *,
        keys: Iterable[Key] | None = None,
        timeout: Duration | None = None,
    ) -> T:
        """Run `function` as a transaction and retry it after conflicts. See `KeyValue.run` for the other errors.

        Args:
            function: takes the `Transaction`, and reads and writes through it.
            keys: if these keys belong to one group, restrict the transaction to it, as `of(key).run` would.
            timeout: total seconds for all attempts. If None, retries are unlimited and each step uses the engine's
                default timeout.

        Raises:
            SpansGroups: the function used a key from another group than that of `keys`. Nothing was written.
        """
        owners = [self] if keys is None else list(dict.fromkeys(map(self.of, keys)))
        store = self if len(owners) > 1 and self._groups.has_resolvers else require_single_owner(owners)
        return store.transactions.run(function, timeout)

    def _limiter_of(self, key: Key) -> Limiter | None:
        return limiter_of(self._parts[self._groups.owner_of(key)], key)


def limiter_of(part: KeyValue, key: Key) -> Limiter | None:
    limiter = part._limiter
    return limiter if limiter is not None and limiter.here[0] else part._limiter_of(key)


class OneGroup(KeyValue):
    """The single-group store that `of` returns. Its schedules and settings are those of the whole store.

    It raises `SpansGroups` for a key, a range or a name that may belong to another group. Locks with the same name in
    different groups would be independent, and a listing would be incomplete.
    """

    def __init__(self, store: RoutedKeyValue, key: Key, part: KeyValue) -> None:
        whole, self._service_owner = store._groups, store._service_owner
        groups = whole.of(key, with_records=True)
        groups.check_name = partial(check_name, whole, groups.backends[0])
        super().__init__(groups, None)
        self._part = part

    def _get_generally(self, key: Key, timeout: Duration | None, max_age: Duration | None) -> bytes | None:
        value = self._part.get(key, max_age=max_age, timeout=timeout)
        if value is None:
            self._groups.check_key(key_bytes(key))
        return value

    def _limiter_of(self, key: Key) -> Limiter | None:
        self._groups.owner_of_name(key)
        return limiter_of(self._part, key)

    def _read_handle(self) -> ReadHandle:
        return self._part._read_handle()

    def _services(self) -> Services:
        return self._service_owner._services()


def check_name(whole: Groups, owner: Backend, name: bytes, what: str) -> None:
    """Implement `Groups.check_name` for the group `owner`."""
    if whole.owner_of(name) is not owner:
        raise SpansGroups(FOREIGN_NAME_ERROR % what, groups=len(whole.backends))
