"""`OwnLease`: the lease that a coordinator keeps over an engine which only reports a duration.

A commit or a quorum read extends it. The instant from which the extension counts, and the generation that it belongs
to, are taken before the engine sees the call. An engine that lost leadership in between has invalidated that
generation. A conflict, a bad command or a deadline neither ends nor extends the lease.

An engine reports a transfer as a loss, but may lead and confirm reads until the target has won. Such a read must not
start a lease, since the target does not wait for one to end (H03). So a read counts only in a term for which no loss
has been reported. An engine must commit nothing while the target can still take over, so a commit shows that it cannot.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from tenure._core.clock import granularity_ns, now_ns
from tenure._core.lease import Lease
from tenure.config import timeout_seconds
from tenure.coordinator._capabilities import awaited
from tenure.engine.protocol import State
from tenure.errors import Closed, MemberFailed, NotLeader

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tenure.config import Duration
    from tenure.engine.aio import AsyncEngine
    from tenure.engine.protocol import Engine, LeaseProvider, ProposalResult

__all__ = ["OwnLease"]

NOT_LEADING = -1


class Observation(NamedTuple):
    """The term in which the member led, with no transfer begun, after the engine had reported so many losses."""

    term: int
    losses: int


class OwnLease:
    """Offers the engine's own calls, passes them on, and extends a lease word by those that succeed. Any thread."""

    def __init__(self, current_engine: Callable[[], Engine]) -> None:
        """Each call asks for the engine anew, since a test may replace `coordinator.engine` with a wrapper."""
        self.lease = Lease()
        self._current_engine = current_engine
        self._engine = current_engine()
        self._provider = provider = cast("LeaseProvider", self._engine)
        self._granularity_ns = max(1, granularity_ns())
        self._losses = 0
        # A compiled engine withdraws the word itself, and calls other callbacks later.
        self._deregister = [provider.register_leader_loss_callback(fn) for fn in (self._count_loss, self.lease)]
        self._observed = Observation(self._leading_term(), 0)

    def propose(self, data: bytes, *, timeout: Duration | None, **how: Any) -> ProposalResult:
        """See `Engine`."""
        with self.committing() as committed:
            committed(result := self._current_engine().propose(data, timeout=timeout_seconds(timeout), **how))
        return result

    def linearizable_read(self, *, timeout: float | None) -> int:
        """See `Engine`."""
        with self.confirming():
            return self._current_engine().linearizable_read(timeout=timeout)

    @property
    def aio(self) -> AsyncOwnLease:
        """The same calls for asyncio. Raises `InvalidArgument` if the engine has none."""
        return AsyncOwnLease(self, awaited(self._current_engine()))

    def try_lease_read(self) -> int | None:
        """The applied index, loaded after the word and the clock; None without a lease."""
        return self._provider.applied_index if self.lease.valid() else None

    @contextlib.contextmanager
    def committing(self) -> Iterator[Callable[[ProposalResult], None]]:
        """Enclose a proposal. Passing its result to the function that this yields extends the lease."""
        losses, generation, base_ns = self._losses, self.lease.generation, now_ns()

        def committed(result: ProposalResult) -> None:
            if result.index > 0 and self._leading_term() == result.term:
                self._observed = Observation(result.term, losses)
                self._extend(base_ns, generation)

        try:
            yield committed
        except (NotLeader, MemberFailed, Closed):
            self.lease.invalidate()
            raise

    @contextlib.contextmanager
    def confirming(self) -> Iterator[None]:
        """Enclose a quorum read. If it succeeds, and the member led in one term throughout, it extends the lease."""
        generation, base_ns = self.lease.generation, now_ns()
        term = self._term_without_loss()
        yield
        if term != NOT_LEADING and self._term_without_loss() == term:
            self._extend(base_ns, generation)

    def close(self) -> None:
        """End the lease permanently."""
        self.lease.close()
        registered, self._deregister = self._deregister, []  # an engine need not accept a second call
        for deregister in registered:
            deregister()

    def _count_loss(self) -> None:
        self._losses += 1
        self.lease.invalidate()

    def _extend(self, base_ns: int, generation: int) -> None:
        if base_ns > 0:
            self.lease.extend(base_ns + self._provider.lease_duration_ns - self._granularity_ns, generation)

    def _leading_term(self) -> int:
        if self._engine.state is not State.LEADER:
            return NOT_LEADING
        try:
            status = self._engine.status()
        except Closed:  # the call that has just succeeded must not fail for this
            return NOT_LEADING
        return status.term if status.state is State.LEADER else NOT_LEADING

    def _term_without_loss(self) -> int:
        """Like `_leading_term`, but `NOT_LEADING` if a reported loss may belong to that term.

        A callback does not name its term, and must not call the engine, which may hold a lock. So losses are counted.
        """
        before, losses = self._observed, self._losses
        term = self._leading_term()
        explained = 1 if before.term not in {NOT_LEADING, term} else 0  # the end of the term before
        if term != NOT_LEADING and losses > before.losses + explained:
            return NOT_LEADING
        self._observed = Observation(term, losses)
        return term


class AsyncOwnLease(NamedTuple):
    """The calls of `OwnLease` for asyncio."""

    own: OwnLease
    engine: AsyncEngine

    async def propose(self, data: bytes, **how: Any) -> ProposalResult:
        with self.own.committing() as committed:
            committed(result := await self.engine.propose(data, **how))
        return result

    async def linearizable_read(self, **how: Any) -> int:
        with self.own.confirming():
            return await self.engine.linearizable_read(**how)
