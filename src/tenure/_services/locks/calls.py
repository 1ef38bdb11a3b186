"""The mutual exclusion methods of `KeyValue` and `AsyncKeyValue`: `lock`, `elected`, `semaphore` and `ephemeral`."""

from tenure._api.commands import key_bytes
from tenure._api.lock_names import ROLE_PREFIX
from tenure._services.locks import AsyncEphemeralKey, AsyncLock, AsyncSemaphore, EphemeralKey, Lock, Semaphore
from tenure._services.locks.ephemeral_keys import new_ephemeral_key
lazy from tenure._api.commands import Key
lazy from tenure._api.groups import Groups
lazy from tenure.config import Duration


class LockCalls:
    """The mixin that adds locks to `KeyValue`."""

    _groups: Groups

    def lock(
        self, name: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> Lock:
        """Return a distributed `Lock`: `with store.lock("nightly") as lock: ...`.

        Entering the block acquires the lock, and can raise the errors below. Waiters are served in order of arrival. A
        background thread renews the lock, but a paused or disconnected holder can lose it; see `Lock.lost` and
        `Lock.token`.

        Args:
            name: the lock's name, up to 1000 bytes. It is independent of any key with the same name.
            ttl: seconds after the last renewal until the lock expires.
            timeout: seconds to wait for the lock. Pass 0 to try without waiting, or None to wait indefinitely.
            release_on_death: release the lock as soon as this process dies, even though subprocesses or SQL statements
                that it started may still be running. This only works if the store was opened with `shared=True` and its
                member runs in another process. Otherwise the lock expires after `ttl` as usual.

        Raises:
            LockHeld: another client still holds the lock after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group did not respond in time, as in an outage. The lock is not held.
            LockLost: raised when the block ends, if the lock was lost meanwhile and the block raised nothing itself.
        """
        return Lock(self._groups.owner_of_name(name), key_bytes(name), ttl, timeout, release_on_death=release_on_death)

    def elected(
        self, role: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> Lock:
        """Return a `Lock` that elects one process for a role: `with store.elected("scheduler") as term: ...`.

        Entering the block waits until this process is elected, and can raise the errors below. Stop acting in the role
        as soon as `term.lost` is set. Your block keeps running until you leave it, which raises no `LockLost`.

        Args:
            role: the role's name, up to 994 bytes. It is independent of any key or lock with the same name.
            ttl: seconds after the last renewal until another process can be elected.
            timeout: seconds to wait for the role. Pass 0 to try without waiting, or None to wait indefinitely.
            release_on_death: release the role as soon as this process dies. See `lock` for the requirements.

        Raises:
            LockHeld: another client still holds the role after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group did not respond in time, as in an outage. The role is not held.
        """
        return Lock(
            self._groups.owner_of_name(role),
            ROLE_PREFIX + key_bytes(role),
            ttl,
            timeout,
            release_on_death=release_on_death,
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
        """Return a distributed `Semaphore`: `with store.semaphore("exports", 5) as permit: ...`.

        Entering the block acquires a permit, and can raise the errors below. Waiters are served in order of arrival.

        Args:
            name: the semaphore's name, up to 950 bytes. It is independent of any key or lock with the same name.
            size: the number of permits, from 1 to 1000. The caller is admitted only if fewer than `size` are held.
            ttl: seconds after the last renewal until a permit expires.
            timeout: seconds to wait for a permit. Pass 0 to try without waiting, or None to wait indefinitely.
            release_on_death: release the permit as soon as this process dies. See `lock` for the requirements.

        Raises:
            LockHeld: no permit was free for this caller within `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group did not answer in time. No permit is held.
            LockLost: raised when the block ends, if the permit was lost meanwhile and the block raised nothing itself.
        """
        return Semaphore(self._groups.owner_of_name(name), key_bytes(name), size, ttl, timeout, release_on_death)

    def ephemeral(
        self,
        key: Key,
        value: bytes,
        *,
        ttl: Duration = 10.0,
        timeout: Duration | None = None,
        release_on_death: bool = False,
    ) -> EphemeralKey:
        """Return an `EphemeralKey`, which exists while its block runs: `with store.ephemeral(name, address): ...`.

        Entering the block sets the key, and can raise the errors below. If another client holds the same ephemeral key,
        the caller waits as for a lock. Any other value of the key is replaced. Every client can read, list and watch
        the key. It is deleted when the block ends, and expires if this process dies or is cut off.

        Args:
            key: text or bytes, up to 995 bytes.
            value: bytes, up to 16 KiB; encode text first.
            ttl: seconds after the last renewal until the key expires. Watchers do not see renewals.
            timeout: seconds to wait for another holder. Pass 0 to try without waiting, or None to wait indefinitely.
            release_on_death: delete the key as soon as this process dies. See `lock` for the requirements.

        Raises:
            LockHeld: another client still holds the key after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group did not respond in time, as in an outage. The key is not held.
            Refused: the store is full, or an upgrade is not complete. The message says which step is missing.
            LockLost: raised when the block ends, if the key was lost meanwhile and the block raised nothing itself.
        """
        return new_ephemeral_key(EphemeralKey, self._groups, key, value, ttl, timeout, release_on_death)


class AsyncLockCalls:
    """The mixin that adds locks to `AsyncKeyValue`."""

    _groups: Groups

    def lock(
        self, name: Key, *, ttl: Duration = 10.0, timeout: Duration | None = None, release_on_death: bool = False
    ) -> AsyncLock:
        """Return a distributed `AsyncLock`: `async with store.aio.lock("nightly"): ...`.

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
            self._groups.owner_of_name(role),
            ROLE_PREFIX + key_bytes(role),
            ttl,
            timeout,
            release_on_death=release_on_death,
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
        """Return a distributed `AsyncSemaphore`, for use with `async with`. See `KeyValue.semaphore`."""
        return AsyncSemaphore(self._groups.owner_of_name(name), key_bytes(name), size, ttl, timeout, release_on_death)

    def ephemeral(
        self,
        key: Key,
        value: bytes,
        *,
        ttl: Duration = 10.0,
        timeout: Duration | None = None,
        release_on_death: bool = False,
    ) -> AsyncEphemeralKey:
        """Return an `AsyncEphemeralKey`, which exists while its `async with` block runs. See `KeyValue.ephemeral`."""
        return new_ephemeral_key(AsyncEphemeralKey, self._groups, key, value, ttl, timeout, release_on_death)
