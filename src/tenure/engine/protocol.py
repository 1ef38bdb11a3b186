"""The protocols that an engine implements, and the value types that they use.

An `Engine` replicates commands. `LeaseProvider` is an optional capability, which a coordinator looks for with
`isinstance`; an engine without it, or with a duration of zero, still works: reads then ask a quorum.
`LeaseReader` is for engines that keep the lease themselves and offer its check as one compiled call. `Members` is for
engines whose group can change while it runs.

Timeouts are in seconds. None means the engine's default, and `math.inf` means no limit.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from tenure.machine import Command, StateMachine  # first defined here, and still imported from here

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

__all__ = [
    "Change",
    "Command",
    "Engine",
    "LeaseProvider",
    "LeaseReader",
    "MemberChange",
    "MemberInfo",
    "Members",
    "Membership",
    "Notice",
    "PeerInfo",
    "ProposalResult",
    "State",
    "StateMachine",
    "Status",
    "healthy",
]


class State(enum.StrEnum):
    """A member's Raft role, or why it has none."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"
    FAILED = "failed"
    CLOSED = "closed"


@dataclass(frozen=True, slots=True, init=False)
class ProposalResult:
    """The result of an applied command.

    Attributes:
        index: the command's position in the log.
        term: the Raft term of its entry.
        value: the state machine's answer.
    """

    index: int
    term: int
    value: bytes | None

    def __init__(self, index: int, term: int, value: bytes | None) -> None:
        # Every write makes one. The generated constructor would search for each slot, and take twice as long.
        _set_index(self, index)
        _set_term(self, term)
        _set_value(self, value)


_set_index, _set_term, _set_value = (vars(ProposalResult)[name].__set__ for name in ("index", "term", "value"))


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """One member of a group, as the member that was asked sees it.

    Attributes:
        id: above 0, and never used for another member of the same group.
        address: where other members reach it, "host:port"; None where that is not known.
        voter: it counts towards majorities and may lead.
        learner: it follows, and has no vote.
        outgoing: it still votes, in the half of a joint configuration that is being left.
        leader: the member that was asked believes that it leads. This is only a hint.
    """

    id: int
    address: str | None
    voter: bool
    learner: bool
    outgoing: bool
    leader: bool


@dataclass(frozen=True, slots=True)
class Membership:
    """A group's membership: the configuration that a member has applied, with addresses.

    Attributes:
        index: the log entry that created this configuration; 0 for the initial one.
        voters: the voting members; while `joint`, those of the incoming half.
        outgoing: while `joint`, the voters of the outgoing half. A majority of them must agree too.
        learners: the members that replicate the log without voting.
        learners_next: outgoing voters that become learners when the joint configuration ends.
        auto_leave: whether the joint configuration ends automatically.
        members: all members named above, sorted by id.
    """

    index: int
    voters: tuple[int, ...]
    outgoing: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False
    members: tuple[MemberInfo, ...] = ()

    @property
    def joint(self) -> bool:
        """Whether two majorities have to agree, until the outgoing half is left."""
        return bool(self.outgoing)

    def member(self, id: int) -> MemberInfo | None:
        """Return the member with this `id`, or None if the group has none."""
        return next((one for one in self.members if one.id == id), None)


@dataclass(frozen=True, slots=True)
class PeerInfo:
    """The state of a member's connection to one peer.

    Attributes:
        id: the peer's id.
        address: where it was reached, or the first address to try, "host:port".
        connected: whether messages can be sent to it.
        for_s: seconds since `connected` last changed.
        trouble: why it cannot be reached: "name_unknown", "name_servers_silent", "refused", "timed_out", "unreachable",
            "turned_away" (by a handshake) or "broken"; None while it can be, or nothing has failed yet.
    """

    id: int
    address: str
    connected: bool
    for_s: float
    trouble: str | None


class Change(enum.StrEnum):
    """The kinds of membership change."""

    ADD_LEARNER = "add-learner"
    ADD_VOTER = "add"
    PROMOTE = "promote"
    DEMOTE = "demote"
    REMOVE = "remove"
    REPLACE = "replace"  # a voter that lost its disk rejoins as a new member; cannot be combined


@dataclass(frozen=True, slots=True)
class MemberChange:
    """One part of a membership change, for `change_members`.

    Attributes:
        change: the kind of change.
        id: the id of the member concerned.
        address: for a member that is added: where the others reach it, as "host:port".
    """

    change: Change
    id: int
    address: str | None = None


@dataclass(frozen=True, slots=True)
class Notice:
    """A problem that an operator should know about, with its cause and remedy.

    Attributes:
        code: its kind, for programs; never changes.
        members: the ids of the members concerned.
        message: the explanation, for people.
    """

    code: str
    members: tuple[int, ...]
    message: str


@dataclass(frozen=True, slots=True)
class Status:
    """A member's status. Each field is exact, but the fields are not read at the same instant.

    Attributes:
        member_id: this member's id.
        state: its role, or whether it has failed.
        term: its current Raft term.
        leader: the id of the presumed leader; None if none is known.
        leader_address: where members reach that leader, if known.
        commit_index: the last log entry that it knows to be committed.
        applied_index: the last log entry that it has applied.
        first_index: the first entry that its log still has.
        last_index: the last entry of its log.
        lease_remaining_ns: how long its lease still lasts; 0 without one.
        failure: why it is in state `failed`; otherwise None.
        counters: the engine's other metrics, by name.
        notices: its current problems.
        grant_remaining_ns: how long a follower may still read from its own memory.
    """

    member_id: int
    state: State
    term: int
    leader: int | None
    leader_address: str | None
    commit_index: int
    applied_index: int
    first_index: int
    last_index: int
    lease_remaining_ns: int
    failure: str | None
    counters: Mapping[str, int]
    notices: tuple[Notice, ...] = ()
    grant_remaining_ns: int = 0


@runtime_checkable
class Engine(Protocol):
    """One member of a replicated group. Any thread may call anything."""

    @property
    def member_id(self) -> int:
        """This member's id."""
        ...

    @property
    def state(self) -> State:
        """This member's role, or whether it has failed or is closed. Never raises."""
        ...

    @property
    def leader(self) -> int | None:
        """The id of the presumed leader. This is only a hint."""
        ...

    def propose(self, data: bytes, *, timeout: float | None = None) -> ProposalResult:
        """Replicate a command and return once this member has applied it.

        An engine may forward the command to the leader. If it does, it also accepts `forward=False` to prevent that.

        Args:
            data: the command, at least one byte.
            timeout: seconds to wait; None: the engine's default.

        Raises:
            NotLeader: it was not forwarded, and only the leader takes commands; the error names it.
            OutcomeUnknown: submitted, but no outcome was learnt.
            CommandFailed: the state machine raised an exception for the command; no member applies it.
            Refused: the command never takes effect. The state machine may refuse one, too.
        """
        ...

    def linearizable_read(self, *, timeout: float | None = None) -> int:
        """Confirm with a quorum; what is read locally afterwards is linearizable. Returns the applied index.

        Args:
            timeout: seconds to wait; None: the engine's default.

        Raises:
            Timeout: no quorum confirmed in time.
        """
        ...

    def verify_leader(self, *, timeout: float | None = None) -> None:
        """Confirm with a quorum that this member led at some instant during the call.

        Args:
            timeout: seconds to wait; None: the engine's default.

        Raises:
            NotLeader: it did not; the error names the leader, if known.
            Timeout: no quorum answered in time.
        """
        ...

    def transfer_leadership(self, target: int | None = None, *, timeout: float | None = None) -> int:
        """Transfer leadership to `target`, or to the most suitable member. Returns the new leader's id.

        Args:
            target: the id of another voter; None: the most suitable one.
            timeout: seconds to wait; None: the engine's default.

        Raises:
            NotLeader: this member does not lead.
            InvalidArgument: the target cannot lead.
            ProposalRefused: the target did not take over, or a hand-over was already on its way.
            Timeout: no member has taken over in time, as far as this member knows.
        """
        ...

    def status(self) -> Status:
        """Return this member's status, without contacting other members."""
        ...

    def configuration(self) -> Membership:
        """Return the membership that this member has applied, without contacting other members."""
        ...

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Stop the member. May be called repeatedly and from several threads; all wait for the same shutdown.

        Args:
            graceful: whether a leader hands leadership over, and accepted calls may finish.
            timeout: seconds until the stop is forced; None: the engine's default.
        """
        ...


def healthy(engine: Engine) -> bool:
    """Whether a member takes part in its group, knows a leader, has caught up since its start, and is not stuck.

    It has caught up once one linearizable read has succeeded there. It is stuck if its state machine hangs, or after
    ten seconds without a working link to the leader, without a leader's message, or with a write to its log pending.
    """
    takes_part = engine.state not in (State.FAILED, State.CLOSED) and engine.leader is not None
    return takes_part and not getattr(engine, "_is_catching_up", False) and not getattr(engine, "_is_stuck", False)


@runtime_checkable
class Members(Protocol):
    """An engine whose group can change while it runs. Only the leader changes anything.

    Each change returns the resulting membership once this member has applied it. Only one change may be in progress at
    a time. Besides the errors that each method lists, all of them can raise:

    - NotLeader: only the leader takes changes; the error names it.
    - ChangeInProgress: an earlier change is not applied yet; nothing was submitted, and a retry may succeed.
    - WouldLoseQuorum: no voters, or too few reachable ones, would be left; nothing was submitted.
    - OutcomeUnknown: submitted, but its outcome was not learnt. `configuration` shows it eventually. Repeating a change
      that took effect raises an error and changes nothing.
    - InvalidArgument: an id or an address is invalid.
    """

    def configuration(self) -> Membership:
        """Return the membership that this member has applied, without contacting other members."""
        ...

    def add_learner(self, id: int, address: str, *, timeout: float | None = None) -> Membership:
        """Add a non-voting member. It may be started before or after the call.

        Args:
            id: the new member's id, above 0 and never used in this group.
            address: where the other members reach it, as "host:port".
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The new membership, once this member has applied it.

        Raises:
            AlreadyMember: the id belongs to the group, or once did.
            NotLeader: this member does not lead.
            TenureError: a failure that all changes share, such as `ChangeInProgress`, `WouldLoseQuorum` or
                `OutcomeUnknown`; see `tenure.engine.Members`.
        """
        ...

    def add_voter(self, id: int, address: str, *, timeout: float | None = None) -> Membership:
        """Add a member as a learner, and promote it as soon as it has caught up.

        Args:
            id: the new member's id, above 0 and never used in this group.
            address: where the other members reach it, as "host:port".
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The new membership, once this member has applied it.

        Raises:
            AlreadyMember: the id belongs to the group, or once did.
            LearnerBehind: it is a learner, but has not caught up in time; a retry continues from there. If it
                cannot be reached, the message names its address and the reason.
            NotLeader: this member does not lead.
            TenureError: a failure that all changes share, such as `ChangeInProgress`, `WouldLoseQuorum` or
                `OutcomeUnknown`; see `tenure.engine.Members`.
        """
        ...

    def promote(self, id: int, *, timeout: float | None = None) -> Membership:
        """Give a learner a vote.

        Args:
            id: the member's id.
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The new membership, once this member has applied it.

        Raises:
            UnknownMember: it does not belong to the group.
            NotALearner: it votes already.
            LearnerBehind: it has not caught up within an election timeout; a retry may succeed.
            NotLeader: this member does not lead.
            TenureError: a failure that all changes share, such as `ChangeInProgress`, `WouldLoseQuorum` or
                `OutcomeUnknown`; see `tenure.engine.Members`.
        """
        ...

    def replace(self, id: int, *, timeout: float | None = None) -> Membership:
        """Replace a voter that lost its disk, and is running again, with a new member at the same address.

        Returns when the new member is a voter. The leader does this automatically, at most a few times a day, unless
        `Config.replace_lost_members` is off.

        Args:
            id: the voter's old id.
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The membership with the new member.

        Raises:
            UnknownMember: it does not belong to the group.
            InvalidArgument: it has not lost its disk, as far as the leader knows.
            Timeout: it has not caught up yet; the replacement continues.
        """
        ...

    def demote(self, id: int, *, timeout: float | None = None) -> Membership:
        """Turn a voter into a learner.

        Args:
            id: the member's id.
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The new membership, once this member has applied it.

        Raises:
            UnknownMember: it does not belong to the group.
            InvalidArgument: it is a learner.
            NotLeader: this member does not lead.
            TenureError: a failure that all changes share, such as `ChangeInProgress`, `WouldLoseQuorum` or
                `OutcomeUnknown`; see `tenure.engine.Members`.
        """
        ...

    def remove(self, id: int, *, timeout: float | None = None) -> Membership:
        """Remove a member permanently. A leader that removes itself hands over leadership.

        Args:
            id: the member's id.
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The new membership, once this member has applied it.

        Raises:
            UnknownMember: it does not belong to the group.
            NotLeader: this member does not lead.
            TenureError: a failure that all changes share, such as `ChangeInProgress`, `WouldLoseQuorum` or
                `OutcomeUnknown`; see `tenure.engine.Members`.
        """
        ...

    def change_members(self, changes: Sequence[MemberChange], *, timeout: float | None = None) -> Membership:
        """Apply several changes as one, through a joint configuration. Returns when the group has left it.

        Args:
            changes: the changes to make together.
            timeout: seconds to wait; None: the engine's default.

        Returns:
            The new membership, once this member has applied it.

        Raises:
            UnknownMember, AlreadyMember, NotALearner, LearnerBehind: as the single changes.
            NotLeader: this member does not lead.
            TenureError: a failure that all changes share, such as `ChangeInProgress`, `WouldLoseQuorum` or
                `OutcomeUnknown`; see `tenure.engine.Members`.
        """
        ...

    def take_snapshot(self, *, timeout: float | None = None) -> int:
        """Take a snapshot now, on any member. Returns the last index that a durable snapshot covers.

        Args:
            timeout: seconds to wait; None: the engine's default.

        Raises:
            InvalidArgument: the state machine cannot be dumped.
            Timeout: it was not durable in time; it may still become so.
        """
        ...


@runtime_checkable
class LeaseProvider(Protocol):
    """An engine that exposes enough for a coordinator to keep a lease. Reading the properties never raises.

    Each commit and each quorum read on the leader extends the lease, from the instant before the call began. For that,
    the engine must guarantee the following:

    - After a majority has answered a message, no other member can be elected for `lease_duration_ns`, counted from its
      sending by the leader's clock. That includes drift, and voters that restart.
    - On the leader, `propose` and `linearizable_read` succeed only after a majority has answered a message that was
      sent during the call.
    - No member answers a command, or shows its effects, before the leader has applied it, as `applied_index` reports.
    - Each callback of `register_leader_loss_callback` is called whenever leadership ends, before a transfer begins, and
      before the voters change. Create the coordinator before the first transfer.
    - In `transfer_leadership`, from that callback on, the leader commits nothing while the target can still take over.
      A late order to take over must be void, too: after a failed transfer, start a new term.

    After a reported loss, quorum reads start no lease until the member commits a command, or leads in a later term.
    After several reports, a later term counts only if a read has found the member not leading in between.
    """

    @property
    def lease_duration_ns(self) -> int:
        """The lease that one quorum confirmation grants; 0 if leases are unavailable."""
        ...

    @property
    def applied_index(self) -> int:
        """The last index whose effects local reads see."""
        ...

    def register_leader_loss_callback(self, fn: Callable[[], None]) -> Callable[[], None]:
        """Call `fn` at each loss of leadership, and before a transfer begins. Returns a function that unregisters it.

        `fn` may be a `Lease`, which is callable. A compiled engine withdraws it directly, in the step that loses
        leadership.
        """
        ...


@runtime_checkable
class LeaseReader(Protocol):
    """An engine that keeps the lease itself."""

    def try_lease_read(self) -> int | None:
        """The applied index if the lease covers this instant, else None. Never blocks, never raises."""
        ...

    def lease_read(self, *, timeout: float | None = None) -> int:
        """Fence a read by the lease if it is valid, else by a quorum. Returns the applied index.

        Args:
            timeout: seconds to wait; None: the engine's default.
        """
        ...
