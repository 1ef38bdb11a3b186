"""`GroupEngine`: one group's member on this host, whatever else lives there.

Arguments become submissions here, and outcomes results or typed errors; everything that waits, waits without the GIL,
and everything that is decided is decided below. Any thread may call anything at any time, also while another closes.
After the end of the host every call raises `Closed`, `try_lease_read` answers None, and the properties keep answering.
In a forked child every call raises `ForkedProcess`; `close` does nothing there.

A time limit that passes while a leader has a command raises `OutcomeUnknown`, never a timeout: it may still take
effect. Ctrl-C ends the wait, not what has begun.
"""

from __future__ import annotations

import contextlib
import time
import weakref
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, TypeVar

from tenure._core.clock import granularity_ns, now_ns
from tenure._core.fence import FencedRead
from tenure._core.lease import Lease
from tenure._host.python.host_core import DELIVER, PROPOSE, READ, SNAPSHOT, STEP_DOWN, TRANSFER
from tenure.engine.aio import AsyncEngine
from tenure.engine.membership import membership_of
from tenure.engine.outcome import OK, Call, Code, failure_name, is_transient
from tenure.engine.protocol import Membership, Notice, ProposalResult, State, Status
from tenure.engine.pumps import ROLES
from tenure.engine.submissions import repetition
from tenure.errors import Closed, InvalidArgument, Timeout

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from tenure._core.state_machine import NativeMachine
    from tenure._host.python.group_core import GroupCore
    from tenure.config import Config
    from tenure.engine.lifecycle import Lifecycle
    from tenure.engine.outcome import Outcome
    from tenure.engine.pumps import Leadership
    from tenure.engine.submissions import Submissions
    from tenure.errors import TenureError
    from tenure.machine import StateMachine

__all__ = ["GroupEngine", "without_owning"]

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")

# What `status` shows as fields of its own; the rest of the host's numbers are its counters.
NAMED_GAUGES = frozenset(
    {"term", "leader", "transferee", "role", "failed", "commit_index", "applied_index", "first_index", "last_index"}
    | {"member_id"}
)


class LeaseRead(Protocol):
    """The type of `NativeEngine.lease_read`."""

    def __call__(self, *, timeout: float | None = None) -> int: ...


class GroupEngine:
    """One member of one group: an `Engine`, a `LeaseProvider` and a `LeaseReader`. Made by a `NativeEngine`.

    Attributes:
        aio: the same calls for asyncio.
        lease_read: `lease_read(*, timeout=None)`, compiled: by the lease where it holds, else by `linearizable_read`,
            whose errors it raises; returns the applied index.
        try_lease_read: the compiled fence itself: the applied index if the lease covers this instant, else None. Never
            blocks and never raises; one answer serves the call that it was made for and none that begins later.
    """

    aio: AsyncEngine
    lease_read: LeaseRead
    try_lease_read: Callable[[], int | None]

    def __init__(
        self,
        core: GroupCore,
        state_machine: StateMachine | NativeMachine,
        *,
        calls: Submissions,
        events: Leadership,
        lifecycle: Lifecycle,
        config: Config,
        addresses: Mapping[int, str],
        keeps: object = None,
    ) -> None:
        """`addresses` are where members are reached, as of now; `keeps` is held as long as this is."""
        self._core = core
        self._state_machine = state_machine
        self._calls = calls
        self._events = events
        self._lifecycle = lifecycle
        self._config = config
        self._addresses = addresses
        self._keeps = keeps
        self._lease_duration_ns = max(0, config.lease_ns - max(1, granularity_ns())) if config.lease_ns else 0
        self._first_attempt_ns = round(min(config.election_timeout_s, config.call_timeout_s) * 1e9)
        self.try_lease_read = core.fence.try_lease_read
        self.lease_read = FencedRead(core.fence, without_owning(self.linearizable_read)).lease_read
        self.aio = AsyncEngine(calls)
        aio = weakref.WeakMethod(self.aio.retire)
        lifecycle.at_end(lambda: retire() if (retire := aio()) is not None else None)

    # ------------------------------------------------------------------------------------------------------ writes

    def propose(
        self,
        data: bytes,
        *,
        timeout: float | None = None,
        forward: bool = True,
        repeatable: bool = False,
        once: bool = False,
    ) -> ProposalResult:
        """Replicate a command and return once it was applied here.

        On a member that does not lead it is passed on to the leader. While nobody leads it waits, and so does one that
        was refused because its leader leads no more. It is never carried out twice.

        Args:
            data: the command, at least one byte.
            timeout: seconds; None: the engine's `call_timeout_s`.
            forward: False: only if this member leads.
            repeatable: the state machine carries it out once however often it comes, so it is sent again where an
                answer was lost, until its outcome is known.
            once: the same for any request to the native store: where it leaves this process it gets a number, by which
                the store knows it again.

        Raises:
            NotLeader: with `forward=False`, this member does not lead; the error names who does.
            Overloaded: too much is under way; nothing was submitted.
            ProposalRefused: with `forward=False`, leadership is being handed over; nothing was submitted.
            TooLarge: a command must fit in one message.
            OutcomeUnknown: a leader had it, but its outcome was not learnt before the deadline, or before the end of
                this member or of the leader.
            Refused: the state machine does not want the command.
            CommandFailed: the state machine raised an exception over it; no member applies it.
            MemberFailed: the member has stopped for good.
            Timeout: no leader took it before the deadline; it never takes effect.
        """
        data = self._calls.command(data)
        kind = DELIVER if forward else PROPOSE
        code, index, term, leader, value = self._calls.call(
            Call.WRITE, kind, data, repetition(repeatable, once), self._calls.deadline_ns(timeout)
        )
        if code != OK:
            raise self._calls.error(Call.WRITE, code, leader, size_bytes=len(data), index=index, value=value)
        return ProposalResult(index, term, value)

    # ------------------------------------------------------------------------------------------------------- reads

    def linearizable_read(self, *, timeout: float | None = None) -> int:
        """Confirm with a quorum and wait until this member has applied what was confirmed; returns the applied index.

        What the calling thread then reads from this member's state machine is linearizable. A follower asks the leader.
        While there is none, or it changes, the question is put again, under a new id, until the time limit.

        Raises:
            Timeout: no quorum confirmed in time.
            Overloaded: too many reads are waiting.
            MemberFailed: the member has stopped for good.
        """
        # Usual calls cost one crossing; what is not confirmed at once goes the long way, with what is left of its time.
        index = self._core.read(self._first_attempt_ns) if timeout is None else 0
        return index if index > 0 else self._read(timeout, spent_ns=-index)[1]

    def verify_leader(self, *, timeout: float | None = None) -> None:
        """Return if this member led, by the word of a quorum, at some instant of the call.

        Raises:
            NotLeader: it did not; the error names who does, where known.
            Timeout: no quorum answered in time.
        """
        self._calls.verify(self._read(timeout))

    def _read(self, timeout_s: float | None, *, spent_ns: int = 0) -> Outcome:
        deadline_ns = self._calls.deadline_ns(timeout_s)
        if deadline_ns >= 0:
            deadline_ns -= spent_ns
        attempt_ns = round(self._calls.attempt_s * 1e9)
        error: TenureError | None = None
        while True:
            now = time.monotonic_ns()
            attempt_end_ns = now + attempt_ns
            if 0 <= deadline_ns <= now:
                raise self._calls.unconfirmed() from error
            try:
                outcome = self._calls.call(
                    Call.READ, READ, None, 0, attempt_end_ns if deadline_ns < 0 else min(deadline_ns, attempt_end_ns)
                )
            except Timeout as late:  # a question that a dead leader took along
                error = late
                continue
            if outcome[0] == OK:
                return outcome
            error = self._calls.error(Call.READ, outcome[0], outcome[3])
            if not is_transient(outcome[0]):
                raise error
            self._calls.pause(deadline_ns)

    # -------------------------------------------------------------------------------------------------- leadership

    def transfer_leadership(self, target: int | None = None, *, timeout: float | None = None) -> int:
        """Hand leadership to `target`, or to the most suitable member, and return who leads afterwards.

        Raises:
            NotLeader: this member does not lead.
            InvalidArgument: the target is not another voter.
            ProposalRefused: the target did not take over, or another hand-over is under way.
            Timeout: nobody has taken over in time, as far as this member knows.
        """
        deadline_ns = self._calls.deadline_ns(timeout)
        kind = STEP_DOWN if target is None else TRANSFER
        code, _, term, leader, _ = self._calls.call(Call.CONTROL, kind, None, self._calls.member(target), deadline_ns)
        if code != OK:
            raise self._calls.error(Call.CONTROL, code, leader)
        while (successor := self._calls.successor(term, target)) is None:
            if 0 <= deadline_ns <= time.monotonic_ns():
                raise Timeout("nobody has taken over in time, as far as this member knows")
            self._calls.pause(deadline_ns)
        return successor

    def wait_for_leader(self, *, timeout: float | None = None) -> int:
        """Wait until this member knows a leader; returns its id.

        Raises:
            Timeout: none is known before the time limit.
        """
        deadline_ns = self._calls.deadline_ns(timeout)
        while True:
            self._calls.check()
            leader = self.leader
            if leader is not None:
                return leader
            if 0 <= deadline_ns <= time.monotonic_ns():
                raise Timeout("no leader is known")
            self._calls.pause(deadline_ns)

    def register_leader_loss_callback(self, fn: Callable[[], None]) -> Callable[[], None]:
        """Have `fn` called after each loss of leadership, whatever its cause, the end of the engine included.

        Callbacks run one after the other on the engine's own thread, in order of registration; what one raises is
        logged. The lease was withdrawn before. Returns what takes `fn` back; it may be called more than once, does
        not wait for a call of `fn` that is under way, and works after `close`.

        A `Lease` is no callback: compiled code withdraws it, with the member's own lease and in the very step that
        ends the leadership, before anybody can hear of it; also at once, unless this member leads. The failure of the
        member and the end of the engine close it for good. It is for its owner to extend it only on the strength of
        what reached a quorum in the term that this member leads, with a generation sampled before that began.

        Raises:
            Closed: the engine is closed.
            MemoryError: there is no room for one more.
        """
        self._calls.check()
        return self._depend(fn) if isinstance(fn, Lease) else self._events.register(fn)

    def _depend(self, lease: Lease) -> Callable[[], None]:
        code = self._core.add_dependent(lease)
        if code == Code.MEMORY:
            raise MemoryError("no memory for one more lease that depends on the leadership")
        if code != OK:  # this member will not lead again
            lease.close()
            self._calls.check()
            return lambda: None
        registered = [lease]

        def take_back() -> None:
            with contextlib.suppress(IndexError):  # it was taken back already
                self._core.drop_dependent(registered.pop())

        return take_back

    # ----------------------------------------------------------------------------------------------------- numbers

    @property
    def member_id(self) -> int:
        """This member. A group gives a member that lost its disk another id than its settings do."""
        return self._core.member_id

    @property
    def state_machine(self) -> StateMachine | NativeMachine:
        """What this member applies commands to; read from it after a fence."""
        return self._state_machine

    @property
    def state(self) -> State:
        """What this member is doing; never raises."""
        if self._lifecycle.closing.is_set() or self._lifecycle.forked:
            return State.CLOSED
        gauges = self._core.gauges()
        return ROLES[gauges["role"]] if gauges["failed"] == OK else State.FAILED

    @property
    def leader(self) -> int | None:
        """The member that this one takes for the leader; a hint, never a proof."""
        return self._calls.leader

    @property
    def lease_duration_ns(self) -> int:
        """How long one confirmation by a quorum is worth, in nanoseconds; 0 with `reads="read_index"`."""
        return self._lease_duration_ns

    @property
    def applied_index(self) -> int:
        """The last index whose effects local reads see."""
        return self._core.applied.index

    @property
    def last_quorum_ack_ns(self) -> int:
        """An instant of the lease clock, not after the sending of what a quorum last answered; 0 without a lease."""
        expiry_ns = self._core.lease.expiry_ns
        return max(0, expiry_ns - self._lease_duration_ns) if 0 < now_ns() < expiry_ns else 0

    def status(self) -> Status:
        """The member's numbers, without asking anybody."""
        self._calls.check()
        gauges = self._core.gauges()
        leader = gauges["leader"] or None
        return Status(
            member_id=self._core.member_id,
            state=ROLES[gauges["role"]] if gauges["failed"] == OK else State.FAILED,
            term=gauges["term"],
            leader=leader,
            leader_address=None if leader is None else self._addresses.get(leader),
            commit_index=gauges["commit_index"],
            applied_index=gauges["applied_index"],
            first_index=gauges["first_index"],
            last_index=gauges["last_index"],
            lease_remaining_ns=self._core.lease.remaining_ns,
            failure=failure_name(gauges["failed"]),
            counters=MappingProxyType({name: value for name, value in gauges.items() if name not in NAMED_GAUGES}),
            notices=self._notices(),
        )

    def history(self) -> dict[str, Any]:
        """This member's latency `histograms`, and the last 16 `lapses` of its lease; docs/metrics.md has the fields."""
        self._calls.check()
        return self._core.history()

    def _notices(self) -> tuple[Notice, ...]:
        """What stands in the way of the host is told by its own group's member."""
        return ()

    def configuration(self) -> Membership:
        """Who belongs to the group, as this member has applied it, without asking anybody.

        Raises:
            Timeout: the host's loop did not answer within the engine's `call_timeout_s`.
        """
        self._calls.check()
        found = self._core.members(self._calls.deadline_ns(None))
        if found is None:
            self._calls.check()
            raise Timeout("the host did not say in time who belongs to the group")
        return membership_of(found, self._addresses, self.leader)

    def take_snapshot(self, *, timeout: float | None = None) -> int:
        """Take a snapshot of this member's state now; returns the index that a durable one covers.

        Raises:
            InvalidArgument: this state machine takes no snapshots, or they are switched off.
            Timeout: it was not durable in time; it may still become so.
        """
        deadline_ns = self._calls.deadline_ns(timeout)
        code, index, _, leader, _ = self._calls.call(Call.CONTROL, SNAPSHOT, None, 0, deadline_ns)
        if code != OK:
            raise self._calls.error(Call.CONTROL, code, leader)
        if index == 0:
            raise InvalidArgument("there is nothing that a snapshot could be taken of", field="state_machine")
        while (covered := self._core.gauges()["snapshot_index"]) < index:
            if 0 <= deadline_ns <= time.monotonic_ns():
                raise Timeout("the snapshot is not durable yet")
            self._calls.pause(deadline_ns)
        return covered

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Stop: take nothing more, hand leadership over, finish what was accepted, sync, end every thread.

        May be repeated, and called from several threads: all return at the same end. Ctrl-C makes it come at once.
        Called from a callback or from the state machine it only starts the end, which waits for them.

        Args:
            graceful: False: at once; what is under way ends as `OutcomeUnknown`.
            timeout: seconds of grace, after which the end comes at once; None: the engine's `shutdown_timeout_s`.

        Raises:
            Timeout: the disk or the state machine does not answer, so the end is still to come.
            InvalidArgument: the time limit is not a number; nothing ends.
        """
        self._lifecycle.close(graceful=graceful, timeout=timeout)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} member {self.member_id} {self.state}>"


def without_owning(method: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """`method`, without keeping its object alive: who forgets an engine wants it closed."""
    found = weakref.WeakMethod(method)

    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> Result:
        alive = found()
        if alive is None:
            raise Closed("the engine is closed")
        return alive(*arguments, **named)

    return call
