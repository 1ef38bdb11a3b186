"""`Backend`: one way to reach one group. All calls of a store are written on top of it.

A backend carries requests to the leader. It may also have a replica, which is a copy of the store in this machine's
memory. `reads.py` decides which of the two answers a read. Keys are bytes here. A timeout is in seconds, a deadline is
an instant of `now_s`, and None means the backend's own limit. Any thread may call anything.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from tenure._api.changes import page_of, range_around
from tenure._api.monitor import Monitor
from tenure.errors import Closed

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from tenure._api.changes import ChangePage, Position
    from tenure._store.copy_reads import CopyCell
    from tenure._store.reading import View
    from tenure.errors import TenureError

__all__ = [
    "ANY_OUTCOME",
    "DIAGNOSIS_KEPT_S",
    "DIAGNOSIS_S",
    "Backend",
    "BackendSource",
    "Traits",
    "backend_of",
]

ANY_OUTCOME = "it may take effect now, later or never"  # ends the message of an `OutcomeUnknown`
DIAGNOSIS_S = 0.1  # the longest that an error waits for its diagnosis
DIAGNOSIS_KEPT_S = 1.0  # calls that time out together share one
POLL_S = 0.025  # between two questions for changes, where the leader cannot wait for them


class Traits(NamedTuple):
    """What calls and services must allow for on one way to a group. The defaults suit a group of members.

    Attributes:
        max_read_pause_s: the longest pause of a caller that repeats a read until a value appears.
        write_pause_s: the pause between two writes that no caller waits for, where each costs all processes something.
        poll_interval_s: the least time between two reads that no caller waits for. 0: each has its own default.
        replica_lag_s: how far the replica of a healthy group may fall behind while no read asks for a newer state.
        counts_wall_clock: whether a lock also expires by the wall clock, because a freeze may stop the lease clock.
        may_lose_renewals: whether a failover may lose renewals of locks that the group has acknowledged.
        may_block_a_loop: whether a snapshot without a replica may wait for a member while it has an event loop.
        read_only_errors: the refusals of a write after which a fenced replica can still be read.
    """

    max_read_pause_s: float = 0.05
    write_pause_s: float = 0.0
    poll_interval_s: float = 0.0
    replica_lag_s: float = 0.0
    counts_wall_clock: bool = False
    may_lose_renewals: bool = False
    may_block_a_loop: bool = False
    read_only_errors: Collection[type[TenureError]] = ()


class Backend(ABC):
    """A way without a replica writes only the abstract methods.

    Attributes:
        traits: how this way differs from others, for code that must allow for it.
        lease_source: the arguments of `LeaseReads`, which answers most reads of a replica in one compiled call.
        prefix_leases: knows which prefixes of the replica are leased. None: a lease covers all keys or none.
    """

    traits = Traits()
    lease_source: tuple[Any, Any] = (None, None)
    prefix_leases: CopyCell | None = None

    @property
    def monitor(self) -> Monitor[Any]:
        """What this way reports about itself. Each use gets a new one: a cycle would keep a forgotten store open."""
        return Monitor(self)

    @abstractmethod
    def check(self) -> None:
        """Raise `Closed` if the store was closed."""

    @abstractmethod
    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """See `Store.close`. It may be called repeatedly."""

    async def close_async(self) -> None:
        """Like `close`, without blocking the event loop."""
        await asyncio.to_thread(self.close)

    def is_closed(self) -> bool:
        """Whether it will never answer again. A call also raises `Closed` while a failed member is opened again."""
        try:
            self.check()
        except Closed:
            return True
        return False

    def attach(self) -> None:
        """Make it usable in this process, or raise `Closed`. The background thread must not be the first user."""
        self.check()

    def check_async(self) -> None:
        """Raise `InvalidArgument` if the calls for asyncio are not available."""
        return

    # ------------------------------------------------------------------------------------------------------ the leader

    @abstractmethod
    def send(self, request: bytes, timeout_s: float | None) -> bytes:
        """Return the leader's answer to a write. It is repeated after a lost answer, and takes effect at most once."""

    @abstractmethod
    async def send_async(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `send`."""

    def release_on_death(self, request: bytes, *, is_wanted: bool) -> None:
        """Have `request` sent if this process dies, where another process can tell that; or no longer. Never waits."""
        return

    @abstractmethod
    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """Return the group's reply to a Redis command that only reads. It never raises `OutcomeUnknown`."""

    @abstractmethod
    async def query_async(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `query`."""

    async def changes_async(self, prefixes: Collection[bytes], after: Position, wait_s: float) -> ChangePage:
        """Ask the leader for the next changes of keys with these prefixes. The page may have other keys, too.

        If there are none, it waits for the first, for at most `wait_s` seconds. It may return an empty page earlier.
        Only the background thread calls this, and often cancels it.

        Raises:
            Compacted: the changes after this position are no longer kept.
            Timeout: no leader has answered.
        """
        first, end = range_around(prefixes)
        command = [b"TENURE.CHANGES", b"%d" % after[0], b"%d" % after[1], first, end or b""]
        page = page_of(await self.query_async(command, None))
        if not page.changes and not page.more:
            await asyncio.sleep(min(wait_s, POLL_S))
        return page

    # ----------------------------------------------------------------------------------------------------- the replica

    def fence(self, deadline: float | None) -> View | None:
        """Return the replica once it shows every acknowledged write. None: there is no replica."""
        return None

    async def fence_async(self, deadline: float | None) -> View | None:
        """See `fence`."""
        return None

    def view(self, *, leased: bool = False) -> View | None:
        """Return the replica without waiting, or None. With `leased`, only if a lease covers this instant.

        It also points `lease_source` at that replica.
        """
        return None

    def watched_view(self) -> View | None:
        """Like `view`, but raise `Closed` if no more changes can be expected."""
        self.check()
        return self.view()

    # -------------------------------------------------------------------------------------------------------- the date

    def date_ms(self) -> int:
        """Return the group's date as Unix time. It takes no fence."""
        if (view := self.view()) is not None:
            return view.date_ms()
        return ms_of(self.query([b"TIME"], None))

    async def date_ms_async(self) -> int:
        """See `date_ms`. Only the background thread calls this."""
        if (view := self.view()) is not None:
            return view.date_ms()
        return ms_of(await self.query_async([b"TIME"], None))


def ms_of(reply: list[bytes]) -> int:
    return int(reply[0]) * 1000 + int(reply[1]) // 1000


class BackendSource(Protocol):
    """A `Coordinator`. Programs may pass one to the constructors of `KeyValue`, `Transaction` and the locks."""

    def _backend_over(self, machine: Any = None) -> Backend:
        """Return the backend of its member, whose store is `machine`."""


def backend_of(source: Backend | BackendSource, machine: object = None) -> Backend:
    """Return the backend that a constructor's argument stands for."""
    return source if isinstance(source, Backend) else source._backend_over(machine)
