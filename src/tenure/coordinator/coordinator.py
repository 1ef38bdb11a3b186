"""`Coordinator`: commands and fenced reads over the engine of one group, whichever engine it is.

It is thin. Over an engine that keeps the lease itself (a `LeaseReader` whose duration is not zero), `lease_read` and
`try_lease_read` are the engine's own methods, bound once: this module adds no Python frame to the hot path. Over an
engine that only reports how long a lease a quorum confirmation grants (a `LeaseProvider`), the coordinator keeps a
lease word of its own, which commits extend. Over any other engine, and where the duration is zero, every lease read
asks a quorum. Any thread may call anything.

Nothing here remembers that a lease is held: each read loads the word and the clock again, and the applied index after
them. The instant from which an extension counts, and the generation it belongs to, are taken before the command is
handed to the engine; an engine that lost leadership in between has invalidated that generation.
"""

from __future__ import annotations

import inspect
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Self, TypeVar

from tenure._core.applied_index import AppliedIndex
from tenure._core.clock import granularity_ns, now_ns
from tenure._core.fence import ClosableFence, Fence
from tenure._core.lease import Lease
from tenure._core.read_source import ReadHandle, ReadSource
from tenure.config import timeout_seconds
from tenure.coordinator._backend import MemberBackend, awaited
from tenure.engine.protocol import LeaseProvider, LeaseReader, State
from tenure.errors import Closed, InvalidArgument, MemberFailed, NotLeader

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from tenure._api.keyvalue import KeyValue
    from tenure._api.transactions import Transaction
    from tenure.config import Duration
    from tenure.engine.protocol import Engine, ProposalResult

__all__ = ["Coordinator"]

T = TypeVar("T")


class Coordinator:
    """Commands and reads of one group.

    Attributes:
        engine: the engine below.
        lease_read: `lease_read(timeout=None)`: fences a read by the lease or a grant, else by a quorum; returns the
            applied index. What the calling thread then reads from this member's state machine is linearizable.
        try_lease_read: the applied index if a lease covers this instant, else None. Never blocks. The result does not
            cover requests that begin after the call.
        try_local_read: the same, but a follower's grant will do, too. So it does not show that this member leads.
        fence: the compiled fence behind these two, for reads that are compiled too; None over other engines.
    """

    lease_read: Callable[..., int]
    try_lease_read: Callable[[], int | None]
    try_local_read: Callable[[], int | None]

    def __init__(
        self, engine: Engine, *, machine: object = None, close_engine: bool = True, forward: bool = True
    ) -> None:
        """Wrap `engine`.

        Args:
            engine: one member of the group.
            machine: the `KeyValueMachine` that the engine applies to, for `kv`. tenure's own engines supply it, and a
                different one is refused.
            close_engine: whether `close` closes the engine as well.
            forward: whether a member that does not lead passes writes on to the leader; False: they raise `NotLeader`.
        """
        if machine is not None and machine is not getattr(engine, "state_machine", machine):
            raise InvalidArgument("machine: the engine uses a different state machine; leave it out", field="machine")
        self.engine = engine
        self._machine: Any = getattr(engine, "state_machine", machine)
        self._kv: KeyValue | None = None
        self._close_engine = close_engine
        # an engine that never forwards need not accept this keyword
        self.how: Mapping[str, Any] = {} if forward else {"forward": False}
        self._repeats = forward and takes_deduplicated(engine)
        self._closed = False
        self._own: OwnLease | None = None
        self.fence: ClosableFence | None = None
        duration_ns = engine.lease_duration_ns if isinstance(engine, LeaseProvider) else 0
        compiled = getattr(engine.try_lease_read, "__self__", None) if isinstance(engine, LeaseReader) else None
        self._handle = read_handle_of(engine, compiled)
        if duration_ns > 0 and isinstance(engine, LeaseReader):
            self.lease_read = engine.lease_read
            self.try_lease_read = engine.try_lease_read
            if isinstance(compiled, Fence):  # an engine that wraps another must see each read
                self.fence = ClosableFence(compiled, self._handle)
        elif duration_ns > 0 and isinstance(engine, LeaseProvider):
            self._own = OwnLease(engine, engine)
            self.lease_read = self._read_by_own_lease
            self.try_lease_read = self._own.try_read
        else:
            self.lease_read = self._read_by_quorum
            self.try_lease_read = no_lease
            if isinstance(compiled, Fence):  # this fence never holds, but compiled reads with `max_age` need no lease
                self.fence = ClosableFence(Fence(Lease(), AppliedIndex()), self._handle)
        has_grants = duration_ns > 0 and isinstance(compiled, Fence)
        self.try_local_read = compiled.try_local_read if has_grants and compiled else self.try_lease_read

    # ------------------------------------------------------------------------------------------------------ writes

    def dispatch(self, command: bytes, *, timeout: Duration | None = None) -> ProposalResult:
        """Replicate a command and return what the state machine answered, once it was applied here, on any member.

        Args:
            command: the command, at least one byte.
            timeout: seconds; None: the engine's own limit.

        Raises:
            NotLeader: with `forward=False`, this member does not lead; the error names the leader.
            Timeout: no leader took it in time; it never takes effect.
            OutcomeUnknown: submitted, but no outcome was learnt.
            Refused: the command never takes effect.
        """
        self.check()
        if isinstance(timeout, timedelta):  # an engine of the application's own takes only seconds
            timeout = timeout.total_seconds()
        own = self._own
        if own is None:
            return self.engine.propose(command, timeout=timeout, **self.how)
        return own.dispatch(command, timeout, self.how)

    def dispatch_once(self, request: bytes, *, timeout: Duration | None = None) -> ProposalResult:
        """As `dispatch`, for a request to the native store: after a lost answer it is sent again, and carried out once.

        With `forward=False`, or an engine without deduplication, the request is sent only once.
        """
        if not self._repeats:
            return self.dispatch(request, timeout=timeout)
        self.check()
        engine: Any = self.engine
        result: ProposalResult = engine.propose(request, timeout=timeout, once=True)
        return result

    async def dispatch_once_for_asyncio(self, request: bytes, timeout_s: Duration | None) -> ProposalResult:
        """Like `dispatch_once`, for asyncio."""
        self.check()
        engine = awaited(self.engine)
        if not self._repeats:
            return await engine.propose(request, timeout=timeout_s, **self.how)
        return await engine.propose(request, timeout=timeout_s, once=True)

    # ------------------------------------------------------------------------------------------------------- reads

    def lease_read_for_key(self, key: bytes, timeout: Duration | None = None) -> int:
        """A `lease_read` on the group that owns `key`, which is this one."""
        return self.lease_read(timeout=timeout)

    def linearizable_read(self, timeout: Duration | None = None) -> int:
        """Confirm with a quorum, whatever leases say; returns the applied index.

        Raises:
            Timeout: no quorum confirmed in time.
        """
        self.check()
        if isinstance(timeout, timedelta):
            timeout = timeout.total_seconds()
        return self.engine.linearizable_read(timeout=timeout)

    def _read_handle(self) -> ReadHandle:
        """The handle for `tenure_fence_from_object`. It is closed with the fence."""
        return self._handle

    def _read_by_own_lease(self, timeout: Duration | None = None) -> int:
        index = self.try_lease_read()
        return self.linearizable_read(timeout) if index is None else index

    def _read_by_quorum(self, timeout: Duration | None = None) -> int:
        return self.linearizable_read(timeout)

    @property
    def lease_remaining_ns(self) -> int:
        """How long lease reads are covered from now on; 0 without a lease."""
        if self._own is not None:
            return self._own.lease.remaining_ns
        return 0 if self._closed else self.engine.status().lease_remaining_ns

    @property
    def kv(self) -> KeyValue:
        """The keys and values of this group, fenced.

        Raises:
            InvalidArgument: the engine's state machine is not a `KeyValueMachine`.
        """
        if self._kv is None:
            from tenure._api.keyvalue import KeyValue
            from tenure._store.machine import KeyValueMachine

            if not isinstance(self._machine, KeyValueMachine):
                raise InvalidArgument("engine: its state machine is not a KeyValueMachine", field="engine")
            self._kv = KeyValue(self, self._machine)
        return self._kv

    def _backend_over(self, machine: Any = None) -> MemberBackend:
        """See `BackendSource`."""
        return MemberBackend(self, self._machine if machine is None else machine)

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """See `KeyValue.transaction`."""
        return self.kv.transaction(timeout=timeout)

    def run(self, function: Callable[[Transaction], T], *, timeout: Duration | None = None) -> T:
        """See `KeyValue.run`."""
        return self.kv.run(function, timeout=timeout)

    # --------------------------------------------------------------------------------------------------------- end

    def close(self, *, graceful: bool = True, timeout: Duration | None = None) -> None:
        """Close the lease and, unless `close_engine` was False, the engine. May be called repeatedly."""
        self._closed = True
        self.lease_read = self._read_by_quorum  # which raises `Closed`, even if the engine stays open
        self.try_lease_read = self.try_local_read = no_lease
        if self.fence is not None:
            self.fence.close()
        if self._own is not None:
            self._own.close()
        if self._close_engine:
            self.engine.close(graceful=graceful, timeout=timeout_seconds(timeout))

    def check(self) -> None:
        """Raise `Closed` if the coordinator was closed."""
        if self._closed:
            raise Closed("the coordinator is closed")

    def __enter__(self) -> Self:
        self.check()
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Coordinator over {self.engine!r}>"


def takes_deduplicated(engine: Engine) -> bool:
    """Whether the engine can resend a request with deduplication. tenure's own can, and wrappers may."""
    try:
        inspect.signature(engine.propose).bind(b"", once=True)
    except TypeError:
        return False
    return True


def read_handle_of(engine: Engine, fence: object) -> ReadHandle:
    """A new handle of the C interface. It always asks unless the engine's fence is compiled."""
    make = getattr(engine, "_read_handle", None) if isinstance(fence, Fence) else None
    return ReadHandle(ReadSource()) if make is None else make()


def no_lease() -> None:
    """The `try_lease_read` of an engine without leases."""
    return


class OwnLease:
    """The lease that a coordinator keeps over an engine which reports a duration and nothing else.

    Commits extend it, and a loss of leadership ends it; a conflict, a bad command or a deadline does neither. It is
    never extended beyond the engine's lease duration, counted from before the engine saw the command.
    """

    def __init__(self, engine: Engine, provider: LeaseProvider) -> None:
        self.lease = Lease()
        self._engine = engine
        self._provider = provider
        self._granularity_ns = max(1, granularity_ns())
        self._deregister = provider.register_leader_loss_callback(self.lease)

    def try_read(self) -> int | None:
        """The applied index, loaded after the word and the clock; None without a lease."""
        return self._provider.applied_index if self.lease.valid() else None

    def dispatch(self, command: bytes, timeout: float | None, how: Mapping[str, Any]) -> ProposalResult:
        """Propose a command, and extend the lease by the quorum that it reached."""
        generation = self.lease.generation
        base_ns = now_ns()
        try:
            result = self._engine.propose(command, timeout=timeout, **how)
        except (NotLeader, MemberFailed, Closed):
            self.lease.invalidate()
            raise
        if base_ns > 0 and result.index > 0 and self._leads(result.term):
            self.lease.extend(base_ns + self._provider.lease_duration_ns - self._granularity_ns, generation)
        return result

    def _leads(self, term: int) -> bool:
        """Whether this member leads in the very term in which the command was committed."""
        if self._engine.state is not State.LEADER:
            return False
        status = self._engine.status()
        return status.state is State.LEADER and status.term == term

    def close(self) -> None:
        """End the lease permanently."""
        self.lease.close()
        self._deregister()
