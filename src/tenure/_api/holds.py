"""What a transaction needs to know about the locks that it requires. `_services/locks` implements these protocols."""

from typing import Any, Protocol, cast

from tenure.config import refuse
lazy from tenure._api.backend import Backend
lazy from tenure.errors import LockNotHeld

NO_TICKET: Any = sentinel("NO_TICKET")  # not None, so that a ticket that is missing from a request is refused
NOT_A_LOCK_ERROR = "expected a lock, an elected role, a semaphore's permit or an ephemeral key, not %s"
NOT_NAMED_ERROR = "with a ticket, expected a lock, an elected role, a semaphore or an ephemeral key, not %s"


class NamedLock(Protocol):
    """A lock's stored name. `str` describes the lock for an error message."""

    name: bytes


class Hold(Protocol):
    """A claim to hold a lock, which the leader checks as part of a commit. `Acquisition` documents the methods."""

    @property
    def options(self) -> NamedLock: ...
    def proof(self) -> tuple[bytes, int, int]: ...
    def check_held(self) -> None: ...
    def record_refusal(self, backend: Backend | None) -> LockNotHeld: ...


class LockOrPermit(Protocol):
    """A lock, elected role, ephemeral key or permit."""

    def _required_acquisition(self) -> Hold: ...


class LockOrSemaphore(Protocol):
    """A lock, elected role, ephemeral key or semaphore: an object that accepts tickets."""

    def _detached_hold(self, ticket: object) -> Hold: ...


def hold_to_require(lock: object, ticket: object) -> Hold:
    """Validate the arguments of `Transaction.require`, and return the hold that its commit must check."""
    if ticket is NO_TICKET and hasattr(lock, "_required_acquisition"):
        return cast("LockOrPermit", lock)._required_acquisition()
    if ticket is not NO_TICKET and hasattr(lock, "_detached_hold"):
        return cast("LockOrSemaphore", lock)._detached_hold(ticket)
    raise refuse("lock", (NOT_A_LOCK_ERROR if ticket is NO_TICKET else NOT_NAMED_ERROR) % type(lock).__name__)
