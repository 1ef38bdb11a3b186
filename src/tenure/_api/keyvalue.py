"""`KeyValue`: the methods with which a program reads and writes a store. Reads are linearizable by default.

A read first makes sure that the local copy of the store is up to date, by a read lease or else by asking a quorum. Then
the read looks the key up. Under a lease both steps are one compiled call, see `LeaseReads`; `key_reads` has all other
reads. A write is a request that the leader evaluates, including any condition on the key. So two callers never race
between a check and a write. Any thread may call anything; `aio` is the same for asyncio.

A key may have a TTL. Once a read has reported it as expired, no read on any member shows it again, whatever their
clocks do. Around the moment of expiry, a read asks the leader.

A *group* is one Raft group, and a *member* is one of its servers. A *lease* is a member's time-limited right to answer
linearizable reads from its memory.
"""

from __future__ import annotations

import asyncio
import math
import weakref
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from tenure._api import commands, key_reads, readiness, spans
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
from tenure._api.limits.calls import AsyncLimitCalls, LimitCalls
from tenure._api.locks import AsyncLock, AsyncSemaphore, Lock, Semaphore
from tenure._api.locks.claims import ROLE
from tenure._api.reads import TTL_MS, VALUE
from tenure._api.services.calls import AsyncServiceCalls, ServiceCalls
from tenure._api.settings import own_writes
from tenure._api.transactions import Transactions
from tenure._api.watching import AsyncWatch, Watch
from tenure._docstrings import complete_docstrings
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
    """The calls on keys and values. A `Store` has them all, and so has `Coordinator.kv`. Any thread may call them.

    A key is bytes, or text, which is stored as UTF-8. A value is bytes, by default of at most 32 MiB; `json` stores
    other values. `kv[key]`, `kv[key] = value`, `del kv[key]` and `key in kv` work as with a dictionary.

    Reads are linearizable: they see every acknowledged write. A read with `max_age` may miss what was written through
    other members in the last `max_age` seconds. In return, followers answer it from their own memory.

    A follower passes writes on to the leader and returns once it has applied them. If an answer is lost, the write is
    retried and takes effect only once.

    Durations are seconds or a `timedelta`. As a timeout, `math.inf` waits without a limit; as a TTL, it means none. The
    default timeout is `Config.call_timeout_s` or the `timeout` of `tenure.connect`, both 10 s unless set.

    Errors are in `tenure.errors`, and derive from `TenureError`. A call raises `Timeout` if it could not be carried out
    in time, `InvalidArgument` for a wrong argument, and `Closed` after `close`. A write raises `OutcomeUnknown` if it
    was sent but no answer came: it may or may not take effect.

    Attributes:
        transactions: creates and retries transactions. The integrations with other libraries (`tenure.adapters`) use it
            directly.
    """

    transactions: Transactions
    _find_aio: Callable[[], AsyncKeyValue | None] | None = None

    def __init__(self, coordinator: Groups | Backend | BackendSource, machine: KeyValueMachine | None) -> None:
        self._groups = groups = groups_of(coordinator, machine)
        super().__init__(*((None, None) if groups.sole is None else groups.sole.lease_source))
        self.transactions = Transactions(groups)

    # ------------------------------------------------------------------------------------------------------- reads

    def _get_generally(self, key: Key, timeout: Duration | None, max_age: Duration | None) -> Any:
        """Read a value on the slow path. The compiled `get` calls this if no lease allows a read from memory."""
        return key_reads.one(self._groups, VALUE, key_bytes(key), timeout, max_age)

    def _left_ms_generally(self, key: Key, timeout: Duration | None) -> Any:
        """Read a key's remaining TTL in milliseconds on the slow path, for the compiled `ttl` and `exists`."""
        return key_reads.one(self._groups, TTL_MS, key_bytes(key), timeout)

    def get_many(
        self, keys: Iterable[Key], *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> list[bytes | None]:
        """Return the values of several keys, all read at the same instant.

        Args:
            keys: the keys, each text or bytes.
            max_age: seconds by which the result may be out of date, so that it can come from local memory. None: the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            One value for each key, in the same order; None for a key that does not exist.

        Raises:
            InvalidArgument: a key holds a collection that a Redis client has made. A store that does not read a
                member's memory, such as that of `tenure.connect`, returns None for that key, as Redis's MGET does.
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
        now = self._get_many_now(keys, timeout, max_age)
        return key_reads.values(self._groups, key_list(keys), timeout, max_age) if now is UNDECIDED else now

    def snapshot(self, *, max_age: Duration | None = None, timeout: Duration | None = None) -> Snapshot:
        """Return a `Snapshot`, which answers many reads from one instant: `with store.snapshot() as then: ...`.

        Args:
            max_age: seconds by which the result may be out of date, so that it can come from local memory. None: the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        return key_reads.snapshot(self._groups, self._groups.only("snapshot"), timeout, max_age)

    def keys(
        self, prefix: Key = b"", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> Iterator[bytes]:
        """Return an iterator over the keys that begin with `prefix`, as bytes in ascending order.

        The listing shows one instant, as that of `items` does.

        Args:
            prefix: only keys that begin with this text or these bytes.
            max_age: seconds by which the result may be out of date, so that it can come from local memory. None: the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Conflict: with `tenure.connect`, while iterating: a part that was already listed has changed.
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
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
        """Return an iterator over (key, value) pairs, sorted by the bytes of the keys.

        The listing shows one instant, however long the iteration takes. It leaves out collections that Redis clients
        have made, such as lists and hashes. It includes tenure's own keys, which begin with `tenure:`.

        Args:
            prefix: only keys that begin with this text or these bytes.
            start: the lower bound of the keys, inclusive.
            stop: the upper bound of the keys, exclusive.
            reverse: whether to list in descending order.
            limit: the maximum number of items; None: all.
            max_age: seconds by which the result may be out of date, so that it can come from local memory. None: the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Conflict: with `tenure.connect`, while iterating: a part that was already listed has changed.
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        return key_reads.items(
            self._groups, timeout, max_age, prefix=prefix, start=start, stop=stop, reverse=reverse, limit=limit
        )

    def is_ready(self, *, timeout: Duration = 1.0) -> bool:
        """Return whether a linearizable read succeeds, for a readiness check.

        An outage or a closed store raises no error: the result is False, and the cause is logged.

        Args:
            timeout: seconds to wait for the read.
        """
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
        """Set the value of `key`. Without `ex` or `px` the key never expires, even if it had a TTL before.

        Args:
            key: text or bytes.
            value: bytes; encode text first.
            ex: the TTL in seconds.
            px: the TTL in whole milliseconds, instead of `ex`.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        self._write((key,), commands.set(key, value, ex, px), timeout)

    def set_many(self, pairs: Pairs, *, timeout: Duration | None = None) -> None:
        """Set the values of several keys atomically: no reader sees some without the others.

        The keys never expire, even if they had a TTL before.

        Args:
            pairs: a mapping from keys (text or bytes) to values (bytes).
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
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
        """Set the value of `key` only if the key does not exist. Of several concurrent callers, only one succeeds.

        Args:
            key: text or bytes.
            value: bytes; encode text first.
            ex: the TTL in seconds.
            px: the TTL in whole milliseconds, instead of `ex`.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            Whether the value was set.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return bool(self._write((key,), commands.set_if_absent(key, value, ex, px), timeout))

    def delete(self, *keys: Key, timeout: Duration | None = None) -> int:
        """Delete keys. A missing key is no error.

        Args:
            *keys: the keys, each text or bytes.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            How many of the keys existed.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        deadline = deadline_of(timeout)
        parts = self._groups.split(key_list(keys))
        return sum(as_int(self._write(part, commands.delete(part), left_of(deadline))) for part in parts)

    @overload
    def pop(self, key: Key, *, timeout: Duration | None = None) -> bytes: ...
    @overload
    def pop(self, key: Key, default: T, *, timeout: Duration | None = None) -> bytes | T: ...
    def pop(self, key: Key, default: object = REQUIRED, *, timeout: Duration | None = None) -> object:
        """Delete `key` and return its value. Of several concurrent callers, only one gets the value.

        Args:
            key: text or bytes.
            default: the result for a missing key.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            KeyError: the key does not exist, and no `default` was given.
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        return or_default(key, self._write((key,), commands.pop(key), timeout), default)

    def increment(
        self, key: Key, delta: int = 1, *, ex: Duration | None = None, timeout: Duration | None = None
    ) -> int:
        """Add `delta` to the integer at `key` atomically, and return the sum. A missing key counts as 0.

        Args:
            key: text or bytes. Its value is stored as decimal digits, such as `b"42"`.
            delta: the integer to add, which may be negative.
            ex: a TTL in seconds, which the same write sets unless the key has a TTL already.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            InvalidArgument: the value is not an integer, or the sum needs more than 64 bits; nothing was changed.
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        if ex is not None and ex != math.inf:
            return commands.counted(self._write((key,), commands.increment_with_ttl(key, delta, ex), timeout)[0])[0]
        return as_int(self._write((key,), commands.increment(key, delta), timeout))

    def append(self, key: Key, value: bytes, *, timeout: Duration | None = None) -> int:
        """Append bytes to the value of `key` atomically. A missing key is created; an existing one keeps its TTL.

        Args:
            key: text or bytes.
            value: bytes; encode text first.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            The new length of the value in bytes.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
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
        """Set the value of `key` only if its current value is `expected`, atomically.

        As with `set`, a key that is written without `ex` or `px` loses its TTL.

        Args:
            key: text or bytes.
            expected: the bytes that the key must have; None: the key must not exist.
            value: the new value, as bytes.
            ex: the TTL in seconds.
            px: the TTL in whole milliseconds, instead of `ex`.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            Whether the value was set.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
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
        """Set the TTL of an existing key, counted from now.

        For `gt` and `lt`, a key without a TTL counts as expiring last.

        Args:
            key: text or bytes.
            ex: the TTL in seconds, above 0. `math.inf` removes the TTL.
            px: the TTL in whole milliseconds, instead of `ex`.
            nx: only if the key has no TTL.
            xx: only if the key has a TTL.
            gt: only if the key then expires later than before.
            lt: only if the key then expires earlier than before.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            Whether the TTL was set. False if the key does not exist, or a condition does not hold.

        Raises:
            InvalidArgument: not exactly one of `ex` and `px` was given, or the conditions contradict each other.
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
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
        """Remove the TTL of `key`, so that the key never expires.

        Args:
            key: text or bytes.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            Whether the key existed and had a TTL.

        Raises:
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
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
        """Return a `Transaction`, for `with` or `async with`.

        Its writes take effect together at the end of the block, unless the block raises. The errors below come from the
        block. To retry after a conflict, use `run`.

        Args:
            timeout: seconds from entering the block until the commit; None: the store's default for each step.

        Raises:
            Conflict: another client has changed something that was read, and nothing was written.
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self.transactions.begin(timeout)

    def run(self, function: Callable[[Transaction], T], *, timeout: Duration | None = None) -> T:
        """Run `function` as a transaction, retry it after conflicts, and return its result.

        The function may be called several times, so it must have no effects except its result and its writes. If it
        raises an exception, nothing is written, and the exception reaches the caller.

        Args:
            function: takes the `Transaction`, and reads and writes through it.
            timeout: seconds for all attempts; None: any number of attempts, with the store's default for each step.

        Raises:
            Timeout: no attempt was committed in time, because of conflicts or an outage. Nothing was written.
            OutcomeUnknown: no answer to the commit came, so the transaction may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self.transactions.run(function, timeout)

    # --------------------------------------------------------------------------------------------- watching, locks

    def watch(self, prefix: Key = b"", *, after: Cursor | None = None) -> Watch:
        """Return a `Watch`: an iterator over every `Change` of the keys with a prefix, once and in order.

        The iterator waits for the next change, and outlasts an outage. Several appends to a key, or renames of it, may
        be reported as one change. Collections that Redis clients have made are not reported.

        Args:
            prefix: only keys that begin with this text or these bytes.
            after: where to begin: the `version` of a snapshot or the `place` of a change, of any member and also from
                before a restart. None: now.

        Raises:
            Timeout: without `after`: the group did not report its current version in time.
            Compacted: while iterating: the changes are no longer kept, the store was flushed, or `after` is beyond the
                store's version, as after a restore. Begin again with a snapshot.
            Closed: the store was closed, or its member was removed from the group.
        """
        return Watch(self._groups.only("watch"), key_bytes(prefix), after)

    def lock(
        self, name: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> Lock:
        """Return a `Lock` with one holder in the whole group: `with store.lock("nightly") as lock: ...`.

        Entering the block takes the lock, and raises the errors below. Waiters get the lock in order of arrival. A
        background thread renews it. A holder that is paused or cut off can lose it: see `Lock.lost` and `Lock.token`.

        Args:
            name: the name of the lock, of at most 1000 bytes. It is independent of any key of that name.
            ttl: seconds after the last renewal until the lock expires.
            timeout: seconds to wait for the lock; 0: do not wait; None: wait without a limit.
            release_on_death: pass the lock on as soon as this process has died. Its subprocesses and SQL statements may
                still be running then. This needs a store with `shared=True` whose member runs in another process, which
                notices the death. Otherwise the `ttl` applies.

        Raises:
            LockHeld: another client still has the lock after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group has not answered one second after `timeout`. The lock is not held.
        """
        return Lock(self._groups.owner_of_name(name), key_bytes(name), ttl, timeout, release_on_death=release_on_death)

    def elected(
        self, role: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> Lock:
        """Return a `Lock` that elects one process for a role: `with store.elected("scheduler") as term: ...`.

        Entering the block waits until this process has the role, and raises the errors below. Do the role's work until
        `term.lost` is set.

        Args:
            role: the name of the role, of at most 994 bytes. It is independent of any key or lock of that name.
            ttl: seconds after the last renewal until another process can be elected.
            timeout: seconds to wait for the role; 0: do not wait; None: wait without a limit.
            release_on_death: pass the role on as soon as this process has died, under the conditions of `lock`.

        Raises:
            LockHeld: another client still has the role after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group has not answered one second after `timeout`. The role is not held.
        """
        return Lock(
            self._groups.owner_of_name(role), ROLE + key_bytes(role), ttl, timeout, release_on_death=release_on_death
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
        """Return a `Semaphore` of the whole group: `with store.semaphore("exports", 5) as permit: ...`.

        Entering the block takes a permit, and raises the errors below. Waiters enter in order of arrival.

        Args:
            name: the name of the semaphore, of at most 950 bytes. It is independent of any key or lock of that name.
            size: from 1 to 1000. This caller enters only while fewer permits than that are held.
            ttl: seconds after the last renewal until a permit expires.
            timeout: seconds to wait for a permit; 0: do not wait; None: wait without a limit.
            release_on_death: pass the permit on as soon as this process has died, under the conditions of `lock`.

        Raises:
            LockHeld: no permit was free for this caller within `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group has not answered in time. No permit is held.
        """
        return Semaphore(self._groups.owner_of_name(name), key_bytes(name), size, ttl, timeout, release_on_death)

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
        """Return the number of keys. The count may miss recent writes, and include keys that have just expired."""
        return sum(backend.monitor.count() for backend in self._groups.backends)

    @property
    def state_hash(self) -> int:
        """A hash of this member's current data. Members that have applied the same entries have the same hash.

        With `tenure.connect`, reading it raises `InvalidArgument`.
        """
        return sum(backend.monitor.state_hash() for backend in self._groups.backends) % (1 << 64)

    @property
    def json(self) -> JsonValues:
        """The same keys with JSON values: `store.json["limits"] = {"daily": 100}`."""
        return JsonValues(self)

    @property
    def aio(self) -> AsyncKeyValue:
        """The same calls for asyncio: `await store.aio.get(key)`.

        If your program has replaced tenure's Raft engine by its own, that engine needs an `aio` attribute.
        """
        if self._find_aio is None:
            for backend in self._groups.backends:
                backend.check_async()
        elif (found := self._find_aio()) is not None:
            return found
        aio = self._new_aio()
        # Without services, a cycle would keep a forgotten store open.
        self._find_aio = weakref.ref(aio) if self._background is None else lambda: aio
        return aio

    def _new_aio(self) -> AsyncKeyValue:
        return AsyncKeyValue.__new__(AsyncKeyValue)._bind(self)


class AsyncKeyValue(AsyncServiceCalls, AsyncLimitCalls, CacheCalls):
    """The calls of `KeyValue` for asyncio; get it as `store.aio`.

    Arguments, results and errors are those of the blocking calls. A read from memory under a valid lease never
    suspends. A write whose task is cancelled may still take effect.
    """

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
        """Return the value of `key` as bytes, or `default` if the key does not exist. See `KeyValue.get`."""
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
        """Return the values of several keys, all read at the same instant. See `KeyValue.get_many`."""
        now = self._store._get_many_now(keys, timeout, max_age)
        return await key_reads.values_async(self._groups, key_list(keys), timeout, max_age) if now is UNDECIDED else now

    async def exists(self, key: Key, *, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Return whether `key` exists. The read sees every acknowledged write. See `KeyValue.exists`."""
        return await self.ttl(key, timeout=timeout) is not None

    async def ttl(self, key: Key, *, timeout: Duration | None = None) -> float | None:  # noqa: ASYNC109
        """Return the remaining TTL of `key`. See `KeyValue.ttl`."""
        left_ms = self._store._left_ms_now(key, timeout)
        if left_ms is not UNDECIDED:
            return seconds(left_ms)
        return seconds(await key_reads.one_async(self._groups, TTL_MS, key_bytes(key), timeout))

    async def snapshot(self, *, max_age: Duration | None = None, timeout: Duration | None = None) -> Snapshot:  # noqa: ASYNC109
        """Return a `Snapshot` of one instant: `with await store.aio.snapshot() as then: ...`.

        With `tenure.connect` it raises `InvalidArgument`, since its reads would block the event loop. Use `run` there.
        See `KeyValue.snapshot`.
        """
        return await key_reads.snapshot_async(self._groups, self._groups.only("snapshot"), timeout, max_age)

    def keys(
        self, prefix: Key = b"", *, max_age: Duration | None = None, timeout: Duration | None = None
    ) -> AsyncIterator[bytes]:
        """Yield the keys that begin with `prefix`, as bytes in ascending order, for `async for`.

        See `KeyValue.keys`.
        """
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
        """Yield (key, value) pairs, sorted by the bytes of the keys, for `async for`.

        The state is read at the first step. Other tasks can run during a long listing. See `KeyValue.items`.
        """
        pairs = await key_reads.items_async(
            self._groups, timeout, max_age, prefix=prefix, start=start, stop=stop, reverse=reverse, limit=limit
        )
        for number, pair in enumerate(pairs, 1):
            yield pair
            if number % BREATH == 0:
                await asyncio.sleep(0)

    async def is_ready(self, *, timeout: Duration = 1.0) -> bool:  # noqa: ASYNC109
        """Return whether a linearizable read succeeds, for a readiness check. See `KeyValue.is_ready`."""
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
        """Set the value of `key`. Without `ex` or `px` the key never expires, even if it had a TTL before.

        See `KeyValue.set`.
        """
        await self._write((key,), commands.set(key, value, ex, px), timeout)

    async def set_many(self, pairs: Pairs, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Set the values of several keys atomically: no reader sees some without the others.

        See `KeyValue.set_many`.
        """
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
        """Set the value of `key` only if the key does not exist. Of several concurrent callers, only one succeeds.

        See `KeyValue.set_if_absent`.
        """
        return bool(await self._write((key,), commands.set_if_absent(key, value, ex, px), timeout))

    async def delete(self, *keys: Key, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Delete keys. A missing key is no error. See `KeyValue.delete`."""
        deadline = deadline_of(timeout)
        parts = self._groups.split(key_list(keys))
        return sum([as_int(await self._write(part, commands.delete(part), left_of(deadline))) for part in parts])

    @overload
    async def pop(self, key: Key, *, timeout: Duration | None = None) -> bytes: ...  # noqa: ASYNC109
    @overload
    async def pop(self, key: Key, default: T, *, timeout: Duration | None = None) -> bytes | T: ...  # noqa: ASYNC109
    async def pop(self, key: Key, default: object = REQUIRED, *, timeout: Duration | None = None) -> object:  # noqa: ASYNC109
        """Delete `key` and return its value. Of several concurrent callers, only one gets the value.

        See `KeyValue.pop`.
        """
        return or_default(key, await self._write((key,), commands.pop(key), timeout), default)

    async def increment(
        self,
        key: Key,
        delta: int = 1,
        *,
        ex: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> int:
        """Add `delta` to the integer at `key` atomically, and return the sum. A missing key counts as 0.

        See `KeyValue.increment`.
        """
        if ex is not None and ex != math.inf:
            return commands.counted(
                (await self._write((key,), commands.increment_with_ttl(key, delta, ex), timeout))[0]
            )[0]
        return as_int(await self._write((key,), commands.increment(key, delta), timeout))

    async def append(self, key: Key, value: bytes, *, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Append bytes to the value of `key` atomically. A missing key is created; an existing one keeps its TTL.

        See `KeyValue.append`.
        """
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
        """Set the value of `key` only if its current value is `expected`, atomically.

        See `KeyValue.compare_and_set`.
        """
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
        """Set the TTL of an existing key, counted from now. See `KeyValue.expire`."""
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
        """Remove the TTL of `key`, so that the key never expires. See `KeyValue.persist`."""
        return bool(await self._write((key,), commands.persist(key), timeout))

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Return a `Transaction`, for `async with`. Its reads and writes need no `await`.

        With `tenure.connect` it raises `InvalidArgument`, since its reads would block the event loop. Use `run` there.
        See `KeyValue.transaction`.
        """
        return self.transactions.begin(timeout)

    async def run(
        self,
        function: Callable[[Transaction], T | Awaitable[T]],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> T:
        """Run `function` as a transaction, retry it after conflicts, and return its result.

        `function` may be a coroutine function, except with `tenure.connect`, where it runs in a thread. See
        `KeyValue.run`.
        """
        return await self.transactions.run_async(function, timeout)

    def watch(self, prefix: Key = b"", *, after: Cursor | None = None) -> AsyncWatch:
        """Return an `AsyncWatch`: every `Change` of the keys with a prefix, once and in order, for `async for`.

        Without `after`, the watch begins at `async with` or at its first step, and not at this call. See
        `KeyValue.watch`.
        """
        return AsyncWatch(self._groups.only("watch"), key_bytes(prefix), after)

    def lock(
        self, name: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> AsyncLock:
        """Return an `AsyncLock` with one holder in the whole group: `async with store.aio.lock("nightly"): ...`.

        See `KeyValue.lock`.
        """
        return AsyncLock(
            self._groups.owner_of_name(name), key_bytes(name), ttl, timeout, release_on_death=release_on_death
        )

    def elected(
        self, role: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> AsyncLock:
        """Return an `AsyncLock` that elects one process for a role, for `async with`. See `KeyValue.elected`."""
        return AsyncLock(
            self._groups.owner_of_name(role), ROLE + key_bytes(role), ttl, timeout, release_on_death=release_on_death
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
        """Return an `AsyncSemaphore` of the whole group, for `async with`. See `KeyValue.semaphore`."""
        return AsyncSemaphore(self._groups.owner_of_name(name), key_bytes(name), size, ttl, timeout, release_on_death)

    @property
    def json(self) -> AsyncJsonValues:
        """The same keys with JSON values: `await store.aio.json.get("limits")`."""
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


complete_docstrings(AsyncKeyValue, KeyValue)
complete_docstrings(JsonValues, KeyValue)
complete_docstrings(AsyncJsonValues, JsonValues, KeyValue)
