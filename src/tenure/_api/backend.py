"""`Backend`: one way to reach one group. All calls of a store are written on top of it.

A backend carries requests to the leader. It may also have a replica, which is a copy of the store in this machine's
memory. `reads.py` decides which of the two answers a read. Keys are bytes here. A timeout is in seconds, a deadline is
an instant of `now_s`, and None means the backend's own limit. Any thread may call anything.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

from tenure._api.changes import page_of, range_around
from tenure._api.views import count_keys
from tenure.errors import Closed, InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from tenure._api.changes import ChangePage, Place
    from tenure._store.reading import View

__all__ = [
    "ANY_FATE",
    "DIAGNOSIS_KEPT_S",
    "DIAGNOSIS_S",
    "Backend",
    "BackendSource",
    "Metric",
    "Overview",
    "backend_of",
]

ANY_FATE = "it may take effect now, later or never"  # ends the message of an `OutcomeUnknown`
DIAGNOSIS_S = 0.1  # the longest that an error waits for its diagnosis
DIAGNOSIS_KEPT_S = 1.0  # calls that time out together share one
POLL_S = 0.025  # between two questions for changes, where the leader cannot wait for them


class Metric(NamedTuple):
    """A number of a backend's own, for Prometheus.

    Attributes:
        name: without the prefix `tenure_`. That of a counter ends with `_total`.
        kind: whether it only grows.
        help: what it means.
        value: its value in this process.
    """

    name: str
    kind: Literal["counter", "gauge"]
    help: str
    value: float


class Overview(NamedTuple):
    """What the admin page shows of a store that has no member in this process. Every visitor sees it: no secrets.

    Attributes:
        headline: the state of this way to the store, in a few words.
        facts: a short table of labels and values.
        needs_attention: whether the headline is a warning. The page finds out by itself that the store does not answer.
    """

    headline: str
    facts: Sequence[tuple[str, str]] = ()
    needs_attention: bool = False


class Backend(ABC):
    """A way without a replica writes only the abstract methods.

    Attributes:
        lease_source: the arguments of `LeaseReads`, which answers most reads of a replica in one compiled call.
        may_block_a_loop: whether a snapshot without a replica may wait for a member while it has an event loop.
        clock_may_stop: whether a freeze of its processes may stop the lease clock. The wall clock then counts, too.
        is_polled: whether its replica follows the group only while reads ask for that.
        write_pause_s: between two writes that nobody waits for, where each one costs all processes something.
        poll_interval_s: the least time between two questions that no caller waits for. 0: each has its own default.
    """

    lease_source: tuple[Any, Any] = (None, None)
    may_block_a_loop = False
    clock_may_stop = False
    is_polled = False
    write_pause_s = 0.0
    poll_interval_s = 0.0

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

    @abstractmethod
    def diagnosis(self) -> str:
        """Return what keeps calls from being answered, as a suffix for an error message. It may wait a little."""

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

    def covering(self, prefixes: frozenset[bytes]) -> Collection[bytes]:
        """Return the prefixes that `changes_async` would ask for in place of these: fewer and shorter, or the same."""
        return prefixes

    async def changes_async(self, prefixes: Collection[bytes], after: Place, wait_s: float) -> ChangePage:
        """Ask the leader for the next changes of keys with these prefixes. The page may have other keys, too.

        If there are none, it waits for the first, for at most `wait_s` seconds. It may return an empty page earlier.
        Only the background thread calls this, and often cancels it.

        Raises:
            Compacted: the changes after this place are no longer kept.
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

    def leased_view(self, prefix: bytes) -> View | None:
        """Return the replica if a lease of a prefix covers all keys that begin with `prefix`, at this instant."""
        return None

    def notices(self) -> Mapping[str, str]:
        """Return what the replica's member tells operators, by code. It may wait a little."""
        return {}

    def watched_view(self) -> View | None:
        """Like `view`, but raise `Closed` if no more changes can be expected."""
        self.check()
        return self.view()

    # ------------------------------------------------------------------------------------------ facts, without a fence

    def metrics(self) -> Sequence[Metric]:
        """Return its own numbers, for the collector and for /metrics. It does not wait."""
        return ()

    def read_counts(self) -> tuple[int, int] | None:
        """Return the lease hits and misses of this process, unless the metrics of a member have them."""
        return None

    def overview(self) -> Overview:
        """Return what the admin page shows in place of Raft's details. It may wait a little."""
        return Overview("The store is working")

    def count(self) -> int:
        """Return the number of keys."""
        view = self.view()
        return int(self.query([b"DBSIZE"], None)) if view is None else count_keys(view)

    def state_hash(self) -> int:
        """Return the hash of the member's state."""
        if (view := self.view()) is None:
            raise InvalidArgument("this needs a member in this process: `tenure.open`", field="state_hash")
        return view.state_hash

    def date_ms(self) -> int:
        """Return the group's date as Unix time."""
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
