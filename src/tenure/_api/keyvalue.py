"""`KeyValue`: the keys and values of a group as typed Python calls, every read fenced.

A read takes the fence of its own call (the lease where it holds, else a quorum) and looks the key up afterwards, in
this process. Under a lease both are one compiled call, see `LeaseReads`; `key_reads` has all other reads. A write is a
request that the leader evaluates, including any condition on the key. So two callers never race between a check and a
write. Any thread may call anything; `aio` is the same for asyncio.

A key may have a TTL. Once a read has reported it as expired, no read on any member shows it again, whatever their
clocks do. Around the moment of expiry, a read asks the leader.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from tenure._api import commands, key_reads, own_writes, readiness, spans
from tenure._api.caching.calls import CacheCalls
from tenure._api.codec import UNDECIDED, LeaseReads
from tenure._api.commands import (
    REQUIRED,
    as_int,
    deadline_of,
    key_bytes,
    key_list,
    left_of,
    or_default,
    outcome,
    seconds,
)
from tenure._api.groups import groups_of
from tenure._api.json_values import AsyncJsonValues, JsonValues
from tenure._api.locks import AsyncLock, AsyncSemaphore, Lock, Semaphore
from tenure._api.locks.claims import ROLE
from tenure._api.reads import TTL_MS, VALUE
from tenure._api.services.calls import AsyncServiceCalls, ServiceCalls
from tenure._api.services.limit_calls import AsyncLimitCalls, LimitCalls
from tenure._api.transactions import Transactions
from tenure._api.watching import AsyncWatch, Watch
from tenure.config import as_seconds

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator

    from tenure._api.backend import Backend, BackendSource
    from tenure._api.changes import Cursor
    from tenure._api.commands import Key, Milliseconds, Pairs
    from tenure._api.groups import Groups
    from tenure._api.snapshots import Snapshot
    from tenure._api.transactions import Transaction
    from tenure._store.machine import KeyValueMachine
    from tenure.config import Duration

__all__ = ["AsyncKeyValue", "KeyValue"]

T = TypeVar("T")

NOT_PICKLED = (
    "a store cannot be pickled: write `tenure.connect(...)` where the other process needs it, with the addresses "
    "at which Redis clients reach the members"
)
BREATH = 1000  # a listing yields to other tasks after this many keys


class KeyValue(LeaseReads, ServiceCalls, LimitCalls, CacheCalls):
    """The calls on keys and values. A `Store` has them all, and so has `Coordinator.kv`.

    Every call takes a `timeout` in seconds; None means the engine's limit. A follower passes writes on to the leader
    and returns once it has applied them. If an answer is lost, the write is retried and takes effect only once. It
    raises `Timeout` if no leader took it in time, and `OutcomeUnknown` if a leader took it but no answer came: it may
    have taken effect. A TTL is given in seconds (`ex`) or in whole milliseconds (`px`).

    Every duration may also be a `timedelta`. As a timeout, `math.inf` waits without a limit; as a TTL, it means none.

    A read with `max_age` may miss what was written through other members in the last `max_age` seconds. In return,
    followers answer it from their own memory.

    A key is bytes, or text, which is stored as UTF-8. A value is bytes. `kv[key]`, `kv[key] = value`, `del kv[key]` and
    `key in kv` work as with a dictionary, within the engine's own time limit.

    Attributes:
        transactions: creates transactions, for adapters.
    """

    transactions: Transactions
    _aio: AsyncKeyValue | None = None

    def __init__(self, coordinator: Groups | Backend | BackendSource, machine: KeyValueMachine | None) -> None:
        self._groups = groups = groups_of(coordinator, machine)
        super().__init__(*((None, None) if groups.sole is None else groups.sole.lease_source))
        self.transactions = Transactions(groups)

    # ------------------------------------------------------------------------------------------------------- reads

    def _get_generally(self, key: Key, timeout: Duration | None, max_age: Duration | None) -> Any:
        """The general path of `get`, for reads that the lease does not cover."""
        return key_reads.one(self._groups, VALUE, key_bytes(key), timeout, max_age)

    def _left_ms_generally(self, key: Key, timeout: Duration | None) -> Any:
        """The same for `ttl` and `exists`."""
        return key_reads.one(self._groups, TTL_MS, key_bytes(key), timeout)

    def get_many(
        self, keys: Iterable[Key], *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> list[bytes | None]:
        """The values of `keys`, all of the same instant."""
        now = self._get_many_now(keys, timeout, max_age)
        return key_reads.values(self._groups, key_list(keys), timeout, max_age) if now is UNDECIDED else now

    def snapshot(self, *, max_age: Duration | None = None, timeout: Duration | None = None) -> Snapshot:
        """The newest state, for many reads of one instant: `with kv.snapshot() as then: ...`."""
        return key_reads.snapshot(self._groups, self._groups.only("snapshot"), timeout, max_age)

    def keys(
        self, prefix: Key = b"", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> Iterator[bytes]:
        """The keys of `items(prefix)`."""
        return (key for key, _ in self.items(prefix, max_age=max_age, timeout=timeout))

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
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values of one instant; see `Snapshot` and `Snapshot.items`."""
        return key_reads.items(
            self._groups, timeout, max_age, prefix=prefix, start=start, stop=stop, reverse=reverse, limit=limit
        )

    def is_ready(self, *, timeout: Duration = 1.0) -> bool:
        """Whether a linearizable read succeeds within `timeout`, for a readiness check. If not, it logs the cause."""
        return readiness.is_ready(self._groups, timeout)

    # ------------------------------------------------------------------------------------------------------ writes

    def set(
        self,
        key: Key,
        value: bytes,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Set the value of `key`, with a TTL of `ex` seconds or `px` milliseconds; without either it never expires."""
        self._write((key,), commands.set(key, value, ex, px), timeout)

    def set_many(self, pairs: Pairs, *, timeout: Duration | None = None) -> None:
        """Set the values of several keys at once: no reader sees some without the others."""
        if pairs:
            self._write(pairs, commands.set_many(pairs), timeout)

    def set_if_absent(
        self,
        key: Key,
        value: bytes,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the value of `key` if it does not exist. Returns whether it was set."""
        return bool(self._write((key,), commands.set_if_absent(key, value, ex, px), timeout))

    def delete(self, *keys: Key, timeout: Duration | None = None) -> int:
        """Delete the keys. Returns how many existed."""
        deadline = deadline_of(timeout)
        parts = self._groups.split(key_list(keys))
        return sum(as_int(self._write(part, commands.delete(part), left_of(deadline))) for part in parts)

    @overload
    def pop(self, key: Key, *, timeout: Duration | None = None) -> bytes: ...
    @overload
    def pop(self, key: Key, default: T, *, timeout: Duration | None = None) -> bytes | T: ...
    def pop(self, key: Key, default: object = REQUIRED, *, timeout: Duration | None = None) -> object:
        """Delete `key` and return its value. For a missing key, return `default` or raise `KeyError`."""
        return or_default(key, self._write((key,), commands.pop(key), timeout), default)

    def increment(
        self, key: Key, delta: int = 1, *, ex: Duration | None = None, timeout: Duration | None = None
    ) -> int:
        """Add `delta` to the number at `key`; a missing key counts as 0. Returns the sum.

        With `ex`, the same write gives the key a TTL of that many seconds, unless it has one already.

        Raises:
            InvalidArgument: the value is not a number, or the sum needs more than 64 bits; nothing was changed.
        """
        if ex is not None and ex != math.inf:
            return commands.counted(self._write((key,), commands.increment_with_ttl(key, delta, ex), timeout)[0])[0]
        return as_int(self._write((key,), commands.increment(key, delta), timeout))

    def append(self, key: Key, value: bytes, *, timeout: Duration | None = None) -> int:
        """Append bytes to the value. Returns its new length."""
        return as_int(self._write((key,), commands.append(key, value), timeout))

    def compare_and_set(
        self,
        key: Key,
        expected: bytes | None,
        value: bytes,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Set the value of `key` if it is `expected` now; None: if it does not exist. Returns whether it was set."""
        return bool(self._write((key,), commands.compare_and_set(key, expected, value, ex, px), timeout))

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
        """Set the TTL of `key`, counted from now. Returns whether it was set, which needs an existing key.

        With `nx`, only if the key has no TTL; with `xx`, only if it has one. With `gt`, only if the key then expires
        later than before; with `lt`, only if earlier. A key without a TTL counts as expiring last.
        """
        command = commands.expire(key, ex, px, nx=nx, xx=xx, gt=gt, lt=lt)
        if command is not None:
            return bool(self._write((key,), command, timeout))
        deadline = deadline_of(timeout)
        while not lt:
            if not nx and self.persist(key, timeout=left_of(deadline)):
                return True
            left_s = None if xx or gt else self.ttl(key, timeout=left_of(deadline))
            if nx or left_s in {None, math.inf}:  # otherwise another client has just set a TTL
                return left_s == math.inf
        return False

    def persist(self, key: Key, *, timeout: Duration | None = None) -> bool:
        """Remove the TTL of `key`. Returns whether it had one."""
        return bool(self._write((key,), commands.persist(key), timeout))

    def _write(self, keys: Iterable[Key], request: bytes, timeout: Duration | None) -> Any:
        """Send a request that concerns `keys` to their group, and return the decoded answer."""
        backend = self._groups.sole or self._groups.writer_of(keys)
        timeout_s = None if timeout is None else as_seconds("timeout", timeout)
        if not own_writes.followers:
            return outcome(spans.send(backend, request, timeout_s))
        deadline = deadline_of(timeout_s)
        answer = outcome(spans.send(backend, request, timeout_s))
        own_writes.show(keys, deadline)
        return answer

    # ------------------------------------------------------------------------------------------------ transactions

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Begin a transaction, for `with` or `async with`. Its writes take effect together, at the end of the block.

        Raises:
            Conflict: at the end: another client has changed what was read, and nothing was written. `run` tries again.
            OutcomeUnknown: at the end: the transaction may have taken effect.
        """
        return self.transactions.begin(timeout)

    def run(self, function: Callable[[Transaction], T], *, timeout: Duration | None = None) -> T:
        """Run `function` as a transaction. Returns its result.

        After a conflict, `function` is called again. So it must have no effects except its result and its writes. If it
        raises an exception, nothing is written.

        Args:
            function: it receives the `Transaction`.
            timeout: seconds for all attempts; None: any number of attempts, each with the engine's own limit.
        """
        return self.transactions.run(function, timeout)

    # --------------------------------------------------------------------------------------------- watching, locks

    def watch(self, prefix: Key = b"", *, after: Cursor | None = None) -> Watch:
        """Return every change of the keys that begin with `prefix`, once and in order, and wait for the next one.

        Several appends to a key, or renames of it, may be reported as one change. Collections are not reported.

        Args:
            prefix: the beginning of the keys.
            after: where to begin: the `version` of a snapshot or the `place` of a change, of any member and also from
                before a restart. None: now.

        Raises:
            Compacted: the changes since then are no longer kept, the store was flushed, or `after` is beyond the
                store's version, as after a restore: begin with a snapshot.
            Closed: the member was closed, or removed from its group.
        """
        return Watch(self._groups.only("watch"), key_bytes(prefix), after)

    def lock(
        self, name: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> Lock:
        """Return a lock with one holder in the whole group: `with kv.lock("nightly") as lock: ...`.

        Args:
            name: the name of the lock, which is not a key.
            ttl: seconds until the lock expires if its holder disappears.
            timeout: seconds to wait for the lock; 0: do not wait; None: wait without a limit.
            release_on_death: pass the lock on as soon as this process has died. Its subprocesses and SQL statements
                may still be running then. It needs a shared member that another process holds, such as the keeper.
                Otherwise the `ttl` applies.

        Raises:
            LockHeld: when the block is entered: another client still has the lock. It is a `Timeout`.
            Timeout, OutcomeUnknown: the group has not answered one second after `timeout`.
        """
        return Lock(self._groups.owner_of(name), key_bytes(name), ttl, timeout, release_on_death=release_on_death)

    def elected(
        self, role: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> Lock:
        """Return a lock for a role that one process should always have, such as a scheduler; see `lock`."""
        return Lock(
            self._groups.owner_of(role), ROLE + key_bytes(role), ttl, timeout, release_on_death=release_on_death
        )

    def semaphore(
        self,
        name: Key,
        size: int,
        *,
        ttl: Duration = 10.0,
        timeout: Duration | None = None,
        release_on_death: bool = False,
    ) -> Semaphore:
        """Return a semaphore of the whole group: `with kv.semaphore("exports", 5) as permit: ...`.

        A caller enters only while fewer than its own `size` hold it, from 1 to 1000. Waiters enter in order of arrival.
        The other arguments and the errors are those of `lock`.
        """
        return Semaphore(self._groups.owner_of(name), key_bytes(name), size, ttl, timeout, release_on_death)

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

    __iter__ = None  # else Python would ask for the keys 0, 1, 2 and so on

    # ------------------------------------------------------------------------------------------------------- facts

    def __reduce__(self) -> tuple[Any, ...]:
        """Raises `TypeError`: a store belongs to one process."""
        raise TypeError(NOT_PICKLED)

    def __bool__(self) -> bool:
        """A store is true even when it is empty."""
        return True

    def __len__(self) -> int:
        """Return this member's number of keys, without a fence. A key that has just expired may still count."""
        return sum(backend.count() for backend in self._groups.backends)

    @property
    def state_hash(self) -> int:
        """Equal on all members that have applied the same entries; this member's, without a fence."""
        return sum(backend.state_hash() for backend in self._groups.backends) % (1 << 64)

    @property
    def json(self) -> JsonValues:
        """The same keys with JSON values: `kv.json["limits"] = {"daily": 100}`."""
        return JsonValues(self)

    @property
    def aio(self) -> AsyncKeyValue:
        """The same calls for asyncio; over an engine that has `aio` itself."""
        if self._aio is not None:
            return self._aio
        for backend in self._groups.backends:
            backend.check_async()
        aio = self._new_aio()
        if self._background is not None:  # without services, the cycle would keep a forgotten store open
            self._aio = aio
        return aio

    def _new_aio(self) -> AsyncKeyValue:
        return AsyncKeyValue.__new__(AsyncKeyValue)._bind(self)


class AsyncKeyValue(AsyncServiceCalls, AsyncLimitCalls, CacheCalls):
    """The awaitable calls of a `KeyValue`; get it as `kv.aio`. A read that the lease covers never suspends."""

    transactions: Transactions

    def __init__(self, coordinator: BackendSource, engine: object, machine: KeyValueMachine, store: KeyValue) -> None:
        """Only `store` is used. The other arguments remain for programs that pass them."""
        self._bind(store)

    def _bind(self, store: KeyValue) -> Self:
        self._store: KeyValue = store
        self._groups = store._groups
        self.transactions = store.transactions
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        """Raises `TypeError`, like `KeyValue`."""
        raise TypeError(NOT_PICKLED)

    # ------------------------------------------------------------------------------------------------------- reads

    @overload
    async def get(
        self,
        key: Key,
        default: None = None,
        *,
        max_age: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> bytes | None: ...
    @overload
    async def get(
        self,
        key: Key,
        default: T,
        *,
        max_age: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> bytes | T: ...
    async def get(
        self,
        key: Key,
        default: object = None,
        *,
        max_age: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> object:
        """As `KeyValue.get`."""
        value = self._store._get_now(key, timeout, max_age)
        if value is UNDECIDED:
            value = await key_reads.one_async(self._groups, VALUE, key_bytes(key), timeout, max_age)
        return default if value is None else value

    async def get_many(
        self,
        keys: Iterable[Key],
        *,
        max_age: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> list[bytes | None]:
        """As `KeyValue.get_many`."""
        now = self._store._get_many_now(keys, timeout, max_age)
        return await key_reads.values_async(self._groups, key_list(keys), timeout, max_age) if now is UNDECIDED else now

    async def exists(self, key: Key, *, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """As `KeyValue.exists`."""
        return await self.ttl(key, timeout=timeout) is not None

    async def ttl(self, key: Key, *, timeout: Duration | None = None) -> float | None:  # noqa: ASYNC109
        """As `KeyValue.ttl`."""
        left_ms = self._store._left_ms_now(key, timeout)
        if left_ms is not UNDECIDED:
            return seconds(left_ms)
        return seconds(await key_reads.one_async(self._groups, TTL_MS, key_bytes(key), timeout))

    async def snapshot(self, *, max_age: Duration | None = None, timeout: Duration | None = None) -> Snapshot:  # noqa: ASYNC109
        """As `KeyValue.snapshot`: `with await kv.aio.snapshot() as then: ...`."""
        return await key_reads.snapshot_async(self._groups, self._groups.only("snapshot"), timeout, max_age)

    def keys(
        self, prefix: Key = b"", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> AsyncIterator[bytes]:
        """As `KeyValue.keys`, for `async for`."""
        return (key async for key, _ in self.items(prefix, max_age=max_age, timeout=timeout))

    async def items(
        self,
        prefix: Key = b"",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        max_age: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """As `KeyValue.items`, for `async for`. It shows the state at the first step, and lets other tasks run."""
        pairs = await key_reads.items_async(
            self._groups, timeout, max_age, prefix=prefix, start=start, stop=stop, reverse=reverse, limit=limit
        )
        for number, pair in enumerate(pairs, 1):
            yield pair
            if number % BREATH == 0:
                await asyncio.sleep(0)

    async def is_ready(self, *, timeout: Duration = 1.0) -> bool:  # noqa: ASYNC109
        """As `KeyValue.is_ready`."""
        return await readiness.is_ready_async(self._groups, timeout)

    # ------------------------------------------------------------------------------------------------------ writes

    async def set(
        self,
        key: Key,
        value: bytes,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> None:
        """As `KeyValue.set`."""
        await self._write((key,), commands.set(key, value, ex, px), timeout)

    async def set_many(self, pairs: Pairs, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """As `KeyValue.set_many`."""
        if pairs:
            await self._write(pairs, commands.set_many(pairs), timeout)

    async def set_if_absent(
        self,
        key: Key,
        value: bytes,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> bool:
        """As `KeyValue.set_if_absent`."""
        return bool(await self._write((key,), commands.set_if_absent(key, value, ex, px), timeout))

    async def delete(self, *keys: Key, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """As `KeyValue.delete`."""
        deadline = deadline_of(timeout)
        parts = self._groups.split(key_list(keys))
        return sum([as_int(await self._write(part, commands.delete(part), left_of(deadline))) for part in parts])

    @overload
    async def pop(self, key: Key, *, timeout: Duration | None = None) -> bytes: ...  # noqa: ASYNC109
    @overload
    async def pop(self, key: Key, default: T, *, timeout: Duration | None = None) -> bytes | T: ...  # noqa: ASYNC109
    async def pop(self, key: Key, default: object = REQUIRED, *, timeout: Duration | None = None) -> object:  # noqa: ASYNC109
        """As `KeyValue.pop`."""
        return or_default(key, await self._write((key,), commands.pop(key), timeout), default)

    async def increment(
        self,
        key: Key,
        delta: int = 1,
        *,
        ex: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> int:
        """As `KeyValue.increment`."""
        if ex is not None and ex != math.inf:
            return commands.counted(
                (await self._write((key,), commands.increment_with_ttl(key, delta, ex), timeout))[0]
            )[0]
        return as_int(await self._write((key,), commands.increment(key, delta), timeout))

    async def append(self, key: Key, value: bytes, *, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """As `KeyValue.append`."""
        return as_int(await self._write((key,), commands.append(key, value), timeout))

    async def compare_and_set(
        self,
        key: Key,
        expected: bytes | None,
        value: bytes,
        *,
        ex: Duration | None = None,
        px: Milliseconds | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> bool:
        """As `KeyValue.compare_and_set`."""
        return bool(await self._write((key,), commands.compare_and_set(key, expected, value, ex, px), timeout))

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
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> bool:
        """As `KeyValue.expire`."""
        command = commands.expire(key, ex, px, nx=nx, xx=xx, gt=gt, lt=lt)
        if command is not None:
            return bool(await self._write((key,), command, timeout))
        deadline = deadline_of(timeout)
        while not lt:
            if not nx and await self.persist(key, timeout=left_of(deadline)):
                return True
            left_s = None if xx or gt else await self.ttl(key, timeout=left_of(deadline))
            if nx or left_s in {None, math.inf}:
                return left_s == math.inf
        return False

    async def persist(self, key: Key, *, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """As `KeyValue.persist`."""
        return bool(await self._write((key,), commands.persist(key), timeout))

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """As `KeyValue.transaction`, for `async with`."""
        return self.transactions.begin(timeout)

    async def run(
        self,
        function: Callable[[Transaction], T | Awaitable[T]],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> T:
        """As `KeyValue.run`; `function` may be a coroutine function."""
        return await self.transactions.run_for_asyncio(function, timeout)

    def watch(self, prefix: Key = b"", *, after: Cursor | None = None) -> AsyncWatch:
        """As `KeyValue.watch`, for `async for`. Without `after`, it begins with `async with` or its first step."""
        return AsyncWatch(self._groups.only("watch"), key_bytes(prefix), after)

    def lock(
        self, name: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> AsyncLock:
        """As `KeyValue.lock`, for `async with`."""
        return AsyncLock(self._groups.owner_of(name), key_bytes(name), ttl, timeout, release_on_death=release_on_death)

    def elected(
        self, role: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> AsyncLock:
        """As `KeyValue.elected`, for `async with`."""
        return AsyncLock(
            self._groups.owner_of(role), ROLE + key_bytes(role), ttl, timeout, release_on_death=release_on_death
        )

    def semaphore(
        self,
        name: Key,
        size: int,
        *,
        ttl: Duration = 10.0,
        timeout: Duration | None = None,
        release_on_death: bool = False,
    ) -> AsyncSemaphore:
        """As `KeyValue.semaphore`, for `async with`."""
        return AsyncSemaphore(self._groups.owner_of(name), key_bytes(name), size, ttl, timeout, release_on_death)

    @property
    def json(self) -> AsyncJsonValues:
        """As `KeyValue.json`."""
        return AsyncJsonValues(self)

    async def _write(self, keys: Iterable[Key], request: bytes, timeout: Duration | None) -> Any:  # noqa: ASYNC109
        backend = self._groups.sole or self._groups.writer_of(keys)
        timeout_s = None if timeout is None else as_seconds("timeout", timeout)
        if not own_writes.followers:
            return outcome(await spans.send_async(backend, request, timeout_s))
        deadline = deadline_of(timeout_s)
        answer = outcome(await spans.send_async(backend, request, timeout_s))
        await own_writes.show_async(keys, deadline)
        return answer
