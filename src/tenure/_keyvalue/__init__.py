"""`KeyValue` and `AsyncKeyValue`: a store's blocking and asyncio APIs, assembled from mixins.

They join the store's calls (`_api`) and its services (`_services`). Each feature has its own module, such as
`write_calls` or `locks/calls`, with one mixin for each API. Unlike delegation, mixins add no call overhead. All methods
are thread-safe.
"""

import weakref
from typing import Any
lazy from collections.abc import Callable

from tenure._api.codec import LeaseReads
from tenure._api.groups import as_groups
from tenure._api.json_values import AsyncJsonValues, JsonValues
from tenure._api.key_reads import count_keys
from tenure._api.read_calls import AsyncReadCalls, ReadCalls
from tenure._api.transaction_calls import AsyncTransactionCalls, TransactionCalls
from tenure._api.transaction_runs import Transactions
from tenure._api.watching.calls import AsyncWatchCalls, WatchCalls
from tenure._api.write_calls import AsyncWriteCalls, WriteCalls
from tenure._docstrings import complete_docstrings
from tenure._services.caching.calls import CacheCalls
from tenure._services.calls import AsyncServiceCalls, ServiceCalls
from tenure._services.limits.calls import AsyncLimitCalls, LimitCalls
from tenure._services.locks.calls import AsyncLockCalls, LockCalls
from tenure._services.records.calls import AsyncRecordCalls, RecordCalls
lazy from tenure._api.backend import Backend, BackendSource
lazy from tenure._api.commands import Key
lazy from tenure._api.groups import Groups
lazy from tenure._store.machine import KeyValueMachine

NOT_PICKLABLE_ERROR = (
    "a store cannot be pickled: call `tenure.connect(...)` in the other process instead, "
    "passing the members' Redis addresses"
)
# A store that is this busy accepts a reference cycle, since making `store.aio` anew costs more than a read.
KEEP_AIO_AFTER = 10_000


class KeyValue(
    LeaseReads,
    ReadCalls,
    WriteCalls,
    TransactionCalls,
    WatchCalls,
    LockCalls,
    RecordCalls,
    ServiceCalls,
    LimitCalls,
    CacheCalls,
):
    """The key-value API, provided by `Store` and `Coordinator.kv`. All methods are thread-safe.

    Keys are bytes or text; text is stored as UTF-8. Values are bytes, up to 32 MiB by default. Use `json` to store
    other types. `kv[key]`, `kv[key] = value`, `del kv[key]` and `key in kv` work as they do for a dictionary.

    Reads are linearizable: they see every acknowledged write. A read with `max_age` may miss what was written through
    other members in the last `max_age` seconds. In return, followers answer it from their own memory.

    A follower forwards writes to the leader and returns once it has applied them locally. If a reply is lost, the write
    is retried, but takes effect only once.

    Durations are given in seconds or as a `timedelta`. Pass `math.inf` for no timeout or no TTL. The default timeout is
    10 s; you can change it with `Config.call_timeout_s` or the `timeout` argument of `tenure.connect`.

    Errors are in `tenure.errors`, and derive from `TenureError`. A call raises `Timeout` if it could not be carried out
    in time, `InvalidArgument` for a wrong argument, and `Closed` after `close`. A write raises `OutcomeUnknown` if it
    was sent but no answer arrived, so it may or may not take effect.

    Attributes:
        transactions: creates and retries transactions. The integrations with other libraries (`tenure.adapters`) use it
            directly.
    """

    transactions: Transactions
    _find_aio: Callable[[], AsyncKeyValue | None] | None = None
    _aio_lookups = 0
    _kept_aio: AsyncKeyValue | None = None  # set with `shared=True`, or after many lookups
    _kept_json: JsonValues | None = None  # only set with `shared=True`

    def __init__(self, coordinator: Groups | Backend | BackendSource, machine: KeyValueMachine | None) -> None:
        self._groups = groups = as_groups(coordinator, machine)
        super().__init__(*((None, None) if groups.sole_backend is None else groups.sole_backend.lease_source))
        self.transactions = Transactions(groups)

    # ---------------------------------------------------------------------------------------------- as a dictionary

    def __getitem__(self, key: Key) -> bytes:
        value = self.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: Key, value: bytes) -> None:
        self.set(key, value)

    def __delitem__(self, key: Key) -> None:
        if not self.delete(key):
            raise KeyError(key)

    __iter__ = None  # otherwise Python would iterate by looking up the keys 0, 1, 2 and so on

    # -------------------------------------------------------------------------------------------------- properties

    def __reduce__(self) -> tuple[Any, ...]:
        """Raise `TypeError`. A store cannot be pickled, because it belongs to one process."""
        raise TypeError(NOT_PICKLABLE_ERROR)

    def __bool__(self) -> bool:
        """Return True, even if the store is empty."""
        return True

    def __len__(self) -> int:
        """Return the number of keys. Like a listing, the count includes every acknowledged write, and no expired key.

        Raises:
            Timeout: the read was not confirmed within the default timeout.
        """
        return count_keys(self._groups)

    @property
    def state_hash(self) -> int:
        """A hash of this member's current data. Members that have applied the same entries have the same hash.

        Raises `InvalidArgument` if the store was opened with `tenure.connect`.
        """
        return sum(backend.monitor.state_hash() for backend in self._groups.backends) % (1 << 64)

    @property
    def json(self) -> JsonValues:
        """A view of the store with JSON values: `store.json["limits"] = {"daily": 100}`."""
        return JsonValues(self) if (kept := self._kept_json) is None else kept

    @property
    def aio(self) -> AsyncKeyValue:
        """The store's asyncio API: `await store.aio.get(key)`.

        If you use a custom Raft engine, it must have an `aio` attribute.
        """
        return self._kept_aio or self._look_up_aio()  # its closure would slow down every call of this function

    def _look_up_aio(self) -> AsyncKeyValue:
        if self._find_aio is None:
            for backend in self._groups.backends:
                backend.check_async()
        if self._find_aio is None or (aio := self._find_aio()) is None:
            aio = self._new_aio()
            # A reference cycle would keep an abandoned store open until the next garbage collection.
            self._find_aio = weakref.ref(aio) if self._background is None else lambda: aio
        self._aio_lookups += 1
        if self._aio_lookups == KEEP_AIO_AFTER:
            self._kept_aio = aio
        return aio

    def _new_aio(self) -> AsyncKeyValue:
        return AsyncKeyValue(self)


class AsyncKeyValue(
    AsyncReadCalls,
    AsyncWriteCalls,
    AsyncTransactionCalls,
    AsyncWatchCalls,
    AsyncLockCalls,
    AsyncRecordCalls,
    AsyncServiceCalls,
    AsyncLimitCalls,
    CacheCalls,
):
    """The asyncio version of `KeyValue`, available as `store.aio`.

    Arguments, results and errors are the same as for the blocking methods. A read from memory under a valid lease never
    yields to the event loop. A write may still take effect if its task is cancelled.
    """

    transactions: Transactions

    def __init__(self, store: KeyValue) -> None:
        """Wrap `store`. Programs use `store.aio` instead."""
        self._store: KeyValue = store
        self._get_now = store._get_now  # saves 5% of a lease read
        self._groups = store._groups
        self.transactions = store.transactions

    def __reduce__(self) -> tuple[Any, ...]:
        """Raise `TypeError`, because a store cannot be pickled."""
        raise TypeError(NOT_PICKLABLE_ERROR)

    @property
    def json(self) -> AsyncJsonValues:
        """A view of the store with JSON values: `await store.aio.json.get("limits")`."""
        return AsyncJsonValues(self)


complete_docstrings(AsyncKeyValue, KeyValue)
complete_docstrings(JsonValues, KeyValue)
complete_docstrings(AsyncJsonValues, JsonValues, KeyValue)
