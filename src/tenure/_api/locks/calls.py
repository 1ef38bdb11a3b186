"""`lock`, `elected` and `semaphore`: the part of `KeyValue` and `AsyncKeyValue` for mutual exclusion."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._api.commands import key_bytes
from tenure._api.locks import AsyncLock, AsyncSemaphore, Lock, Semaphore
from tenure._api.locks.acquisitions import ROLE

if TYPE_CHECKING:
    from tenure._api.commands import Key
    from tenure._api.groups import Groups
    from tenure.config import Duration

__all__ = ["AsyncLockCalls", "LockCalls"]


class LockCalls:
    """Provides the calls for locks to `KeyValue`."""

    _groups: Groups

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


class AsyncLockCalls:
    """Provides the calls for locks to `AsyncKeyValue`."""

    _groups: Groups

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
