"""`OwnLease`: the lease that a coordinator keeps when its engine only reports a lease duration.

Each commit or quorum read extends the lease. The start time and the lease generation are sampled before the engine is
called. If the engine loses leadership during the call, it invalidates that generation, and the extension fails. A
conflict, an invalid command or a timeout neither ends nor extends the lease.

An engine reports a transfer as a loss of leadership, but may keep confirming reads until the target is elected. Such a
read must not start a lease, because the target does not wait for leases to expire (hazard H03 in lease-safety.md). A
read therefore extends the lease only in a term with no reported loss. Commits need no such check, because an engine
must not commit anything while the target can still take over.
"""

import contextlib
from typing import Any, NamedTuple, cast
lazy from collections.abc import Callable, Iterator

from tenure._core.clock import granularity_ns, now_ns
from tenure._core.lease import Lease
from tenure.config import timeout_seconds
from tenure.coordinator._capabilities import async_api_of
from tenure.engine.protocol import State
from tenure.errors import Closed, MemberFailed, NotLeader
lazy from tenure.config import Duration
lazy from tenure.engine.aio import AsyncEngine
lazy from tenure.engine.protocol import Engine, LeaseProvider, ProposalResult

NOT_LEADING = -1


class Observation(NamedTuple):
    """A term in which this member was the leader and had not begun a transfer. `losses` counts leadership losses."""

    term: int
    losses: int


class OwnLease:
    """Wraps an engine's proposals and quorum reads, and extends a lease when they succeed. Thread-safe."""

    def __init__(self, current_engine: Callable[[], Engine]) -> None:
        """`current_engine` is called for each request, since a test may replace `coordinator.engine` with a wrapper."""
        self.lease = Lease()
        self._current_engine = current_engine
        self._engine = current_engine()
        self._provider = provider = cast("LeaseProvider", self._engine)
        self._granularity_ns = max(1, granularity_ns())
        self._losses = 0
        # A compiled engine withdraws the lease immediately, and runs other callbacks later.
        self._deregister = [provider.register_leader_loss_callback(fn) for fn in (self._on_leadership_lost, self.lease)]
        self._observed = Observation(self._leading_term(), 0)

    def propose(self, data: bytes, *, timeout: Duration | None, **options: Any) -> ProposalResult:
        """See `Engine`."""
        with self.extend_on_commit() as committed:
            committed(result := self._current_engine().propose(data, timeout=timeout_seconds(timeout), **options))
        return result

    def linearizable_read(self, *, timeout: float | None) -> int:
        """See `Engine`."""
        with self.extend_on_quorum_read():
            return self._current_engine().linearizable_read(timeout=timeout)

    @property
    def aio(self) -> AsyncOwnLease:
        """The asyncio version of this wrapper. Raises `InvalidArgument` if the engine has no asyncio API."""
        return AsyncOwnLease(self, async_api_of(self._current_engine()))

    def try_lease_read(self) -> int | None:
        """Return the applied index, or None if there is no lease. The index must be loaded after the lease check."""
        return self._provider.applied_index if self.lease.valid() else None

    @contextlib.contextmanager
    def extend_on_commit(self) -> Iterator[Callable[[ProposalResult], None]]:
        """Wrap a proposal. Yields a function that takes the proposal's result and extends the lease."""
        losses, generation, base_ns = self._losses, self.lease.generation, now_ns()

        def committed(result: ProposalResult) -> None:
            if result.index > 0 and self._leading_term() == result.term:
                self._observed = Observation(result.term, losses)
                self._extend(base_ns, generation)

        try:
            yield committed
        except NotLeader, MemberFailed, Closed:
            self.lease.invalidate()
            raise

    @contextlib.contextmanager
    def extend_on_quorum_read(self) -> Iterator[None]:
        """Wrap a quorum read. On success, extend the lease if the member is still the leader in the same term."""
        generation, base_ns = self.lease.generation, now_ns()
        term = self._term_without_loss()
        yield
        if term != NOT_LEADING and self._term_without_loss() == term:
            self._extend(base_ns, generation)

    def close(self) -> None:
        """End the lease permanently."""
        self.lease.close()
        registered, self._deregister = self._deregister, []  # an engine may not allow deregistering twice
        for deregister in registered:
            deregister()

    def _on_leadership_lost(self) -> None:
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
        except Closed:  # do not fail a call that has already succeeded
            return NOT_LEADING
        return status.term if status.state is State.LEADER else NOT_LEADING

    def _term_without_loss(self) -> int:
        """Like `_leading_term`, but return `NOT_LEADING` if a loss of leadership may have been reported in that term.

        We infer this from the number of losses, because the loss callback does not know the term. The callback cannot
        ask the engine either, since the engine may be holding a lock.
        """
        before, losses = self._observed, self._losses
        term = self._leading_term()
        # If this member was the leader in an earlier term, the end of that term accounts for one loss.
        explained = 1 if before.term not in {NOT_LEADING, term} else 0
        if term != NOT_LEADING and losses > before.losses + explained:
            return NOT_LEADING
        self._observed = Observation(term, losses)
        return term


class AsyncOwnLease(NamedTuple):
    """The asyncio version of `OwnLease`."""

    own: OwnLease
    engine: AsyncEngine

    async def propose(self, data: bytes, **options: Any) -> ProposalResult:
        with self.own.extend_on_commit() as committed:
            committed(result := await self.engine.propose(data, **options))
        return result

    async def linearizable_read(self, **options: Any) -> int:
        with self.own.extend_on_quorum_read():
            return await self.engine.linearizable_read(**options)
