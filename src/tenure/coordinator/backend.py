"""`Backend`: all that keys, snapshots, transactions, locks and watchers need from a store.

A member in this process implements it, and so does a connection to members elsewhere. Keys are bytes here. A timeout is
in seconds, and None means the backend's own limit. Any thread may call anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tenure.coordinator.watching import Change, Place
    from tenure.engine.protocol import ProposalResult

__all__ = ["Backend", "HeldState", "Requests"]


class HeldState(Protocol):
    """One committed state, readable as long as this object exists. A range is first <= key < end; None: no end."""

    @property
    def version(self) -> int:
        """The state's version, which is the same on all members."""

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        """Return the value of a key, or None."""

    def count(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        """Count the keys of a range, including expired keys that were not removed yet."""

    def page(
        self, first: bytes, end: bytes | None, backwards: bool = False, most: int = 1000, database: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Return some keys and values of a range, and the bound of the next page; None after the last page."""


class Requests(Protocol):
    """The part of a backend that takes requests to the leader. Locks need no more."""

    def check(self) -> None:
        """Raise `Closed` if the store was closed."""

    def dispatch_once(self, request: bytes, *, timeout: float | None = None) -> ProposalResult:
        """Have the leader evaluate a request. It is repeated after a lost answer, and takes effect at most once."""

    async def dispatch_once_for_asyncio(self, request: bytes, timeout_s: float | None) -> ProposalResult:
        """See `dispatch_once`."""


class Backend(Requests, Protocol):
    """A store. Its reads are linearizable: each takes its own fence, and asks the leader about a disputed expiry.

    Attributes:
        lease_source: the arguments of `LeaseReads`, which answers most reads in one compiled call.
    """

    lease_source: tuple[Any, Any] = (None, None)

    def refresh_lease_source(self) -> None:
        """Point `lease_source` at the current member's memory, without waiting."""
        return

    def check_asyncio(self) -> None:
        """Raise `InvalidArgument` if the calls for asyncio are not available."""
        return

    def obstacle(self) -> str:
        """Return what keeps calls from being answered, as a suffix for an error message. It may wait 0.1 s."""
        return ""

    def get(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """Return the value of a key, or None."""

    async def get_for_asyncio(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `get`."""

    def get_many(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """Return the values that several keys have at one instant."""

    async def get_many_for_asyncio(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `get_many`."""

    def ttl_ms(self, key: bytes, timeout_s: float | None) -> int | None:
        """Return the TTL of a key: -1 if it has none, None if the key does not exist."""

    async def ttl_ms_for_asyncio(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `ttl_ms`."""

    def hold(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """Return the newest state."""

    async def hold_for_asyncio(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """See `hold`."""

    def hold_now(self, database: int, *, fenced: bool) -> HeldState | None:
        """Return the newest state, or a recent one if not `fenced`. Return None instead of waiting."""

    def changes(self, first: bytes, end: bytes | None, after: Place) -> Iterator[Change]:
        """Yield every change in a range of keys after a cursor, and wait for more."""

    def changes_for_asyncio(self, first: bytes, end: bytes | None, after: Place | None) -> AsyncIterator[Change]:
        """See `changes`. Without a cursor, it begins at the newest state."""

    def count(self) -> int:
        """Return the number of keys; it may be out of date."""

    def state_hash(self) -> int:
        """Return the hash of the member's state."""

    def date_ms(self) -> int:
        """Return the group's date as Unix time."""
