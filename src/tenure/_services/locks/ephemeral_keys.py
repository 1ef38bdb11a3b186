"""`EphemeralKey` and `AsyncEphemeralKey`: locks with a value that every client can read.

The lock's own requests set, renew and delete the key. A new value is a commit that requires the lock, and keeps the
key's expiry. See docs/internals/design/0028-fenced-commits-and-ephemeral-keys.md.
"""

from typing import NamedTuple
lazy from collections.abc import Sequence
lazy from typing import Any

from tenure._api.codec import transaction
from tenure._api.commands import KEEP_TTL, deadline_after, key_bytes, value_bytes
from tenure._api.commits import commit, commit_async
from tenure._api.lock_names import EPHEMERAL_PREFIX
from tenure._docstrings import complete_docstrings
from tenure._services.locks.lock import AsyncLock, Lock, LockObject
from tenure.errors import TooLarge
lazy from tenure._api.backend import Backend
lazy from tenure._api.commands import Key
lazy from tenure._api.groups import Groups
lazy from tenure._services.locks.acquisitions import Acquisition
lazy from tenure.config import Duration

MAX_VALUE_BYTES = 16 << 10  # the value is part of a request that may wait in a member's memory for a long time


class NewValue(NamedTuple):
    """The `Changes` of a commit that gives an ephemeral key a new value, and reads nothing."""

    key: bytes
    value: bytes

    def request(self, required: Sequence[tuple[bytes, int, int]] = ()) -> bytes:
        return transaction.encode(0, 0, {}, [], {self.key: (self.value, KEEP_TTL)}, required)

    def read(self, number: int) -> None:
        return None

    def written_keys(self) -> list[bytes]:
        return [self.key]


def checked_value(value: object) -> bytes:
    if (size := len(checked := value_bytes(value))) > MAX_VALUE_BYTES:
        raise TooLarge(
            f"value: an ephemeral key's value must be at most {MAX_VALUE_BYTES} bytes, not {size}: "
            "store the data under an ordinary key, and publish that key's name",
            size_bytes=size,
            limit_bytes=MAX_VALUE_BYTES,
        )
    return checked


def new_ephemeral_key[E: LockObject[Any]](
    kind: type[E],
    groups: Groups,
    key: Key,
    value: bytes,
    ttl: Duration,
    timeout: Duration | None,
    release_on_death: bool,
) -> E:
    """Validate the arguments of `ephemeral`, and return an object of the class `kind`."""
    name = key_bytes(key)
    lock = kind(groups.owner_of_keys([name]), EPHEMERAL_PREFIX + name, ttl, timeout, release_on_death=release_on_death)
    lock._options.value = checked_value(value)
    return lock


def prepare_write(lock: LockObject[Any], value: bytes) -> tuple[Backend, NewValue, list[Acquisition]]:
    write = NewValue(lock._options.name.removeprefix(EPHEMERAL_PREFIX), checked_value(value))
    return lock._options.backend, write, [lock._required_acquisition()]


class EphemeralKey(Lock):
    """A key that exists only while this process holds it, returned by `kv.ephemeral(key, value)`.

    It is a `Lock`, and has all of that class's methods and attributes.
    """

    def set(self, value: bytes, *, timeout: Duration | None = None) -> None:
        """Change the key's value, if this object still holds the key. The next acquisition uses the original value.

        Args:
            value: bytes, up to 16 KiB; encode text first.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            LockNotHeld: the key was released or lost. Nothing was written.
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        commit(*prepare_write(self, value), deadline_after(timeout))


class AsyncEphemeralKey(AsyncLock):
    """The asyncio version of `EphemeralKey`, returned by `kv.aio.ephemeral(key, value)`. It is an `AsyncLock`."""

    async def set(self, value: bytes, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Change the key's value, if this object still holds the key. See `EphemeralKey.set`."""
        await commit_async(*prepare_write(self, value), deadline_after(timeout))


complete_docstrings(AsyncEphemeralKey, EphemeralKey)
