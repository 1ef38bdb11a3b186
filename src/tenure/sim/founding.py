"""An explicit-state model of group creation, with three founders that can crash or lose a disk at any step.
One search adds a fourth member, which can be promoted and lose its disk.

    python -m tenure.sim.founding

The search tries every message order, including late, duplicated and lost messages. In every state it checks that at
most one group has committed entries, that no leader lacks a committed entry, that a voter which lost its disk stays
without entries, that no other member believes it lost its disk, and that the group is not stuck (if no more faults
occur, the remaining members can elect a leader and commit). Disabling any one of the rules makes a check fail, and the
shortest trace to that failure is printed.

The rules mirror `_raft/admission.pyx`. Pre-vote is omitted, so the model allows more behaviours than the code. A
promotion takes effect when it is stored, and the round that confirms a leader is a single step.
"""

from __future__ import annotations

import argparse
import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["RULES", "Found", "Member", "State", "explore", "main"]

MEMBERS = 3  # the founders
LATER = MEMBERS  # the position of the member that is added later
FOLLOWER, CANDIDATE, LEADER = range(3)
NO_VOTE = -1

# The rules that a search can disable. Each description says what happens without the rule.
RULES: dict[str, str] = {
    "all": "a majority of the founders is enough, for any candidate",
    "echo": "a founding vote that was given to an earlier incarnation of the candidate counts",
    "blank": "a voter that has neither voted nor stored anything votes and follows like any other",
    "stored": "the founder sends its first entry before it has stored it",
    "confirmed": "a leader gives a learner its first entries without asking a majority whether it still leads",
    "named": "a blank member accepts first entries that were sent to an earlier incarnation",
}


class Log(NamedTuple):
    """A non-empty log, represented by its first (founding) entry, its last term, and whether it has the promotion."""

    group: tuple[int, int, int]  # founder, term, incarnation
    term: int
    promoted: bool = False


class Member(NamedTuple):
    """The state of one member.

    `voted` is set once the member has cast a founding vote, and `lost` once it has discovered that its disk was lost.
    Both flags persist across terms.
    """

    term: int = 0
    vote: int = NO_VOTE
    voted: bool = False
    lost: bool = False
    log: Log | None = None
    role: int = FOLLOWER
    # The member's incarnation, incremented when it loses its disk. Only founding votes and first entries name it.
    life: int = 0

    @property
    def blank(self) -> bool:
        """Whether the member has neither a log nor a founding vote on disk."""
        return self.log is None and not self.voted


class Message(NamedTuple):
    """A message in flight. It may arrive at any time, and repeatedly."""

    kind: str  # ask, vote, append, ack, or "first entries": an append to a learner
    from_: int
    to: int
    term: int
    life: int = 0  # the incarnation of the candidate, or of the learner
    log: Log | None = None


class State(NamedTuple):
    """The complete state of the model."""

    members: tuple[Member, ...] = (Member(),) * MEMBERS
    messages: frozenset[Message] = frozenset()
    # Every log whose last entry has been committed by a leader.
    committed: frozenset[Log] = frozenset()
    disks_lost: int = 0
    later_voter_lost: bool = False  # the later member lost its disk after its promotion was committed


@dataclass(frozen=True)
class Found:
    """The result of a search."""

    states: int
    broken: (
        str  # "two groups", "lost entry", "lost voter returns", "false loss", "stuck", or empty if every check holds
    )
    way: tuple[str, ...]


Step = tuple[str, State]

FIRST_LOG = Log((0, 1, 0), 1)
FOUNDED = (
    Member(1, 0, voted=True, log=FIRST_LOG, role=LEADER),
    *(Member(1, 0, voted=True, log=FIRST_LOG),) * (MEMBERS - 1),
)
# A search starts before the group exists, after member 1 has founded it, or after that leader has added a learner.
INITIAL_STATES: dict[str, State] = {
    "nothing": State(),
    "a group": State(FOUNDED, committed=frozenset([FIRST_LOG])),
    "a learner": State(
        (*FOUNDED, Member(1, log=FIRST_LOG)),
        frozenset([Message("first entries", 0, LATER, 1, 0, FIRST_LOG)]),
        committed=frozenset([FIRST_LOG]),
    ),
}


def voters_of(log: Log | None) -> range:
    """Return the positions of the voters, according to a member with this log."""
    return range(MEMBERS + (log is not None and log.promoted))


def is_majority(members: set[int], log: Log | None) -> bool:
    """Whether `members` are a majority of the voters, according to a member with this log."""
    voters = voters_of(log)
    return 2 * len(members.intersection(voters)) > len(voters)


def to_other_voters(kind: str, at: int, term: int, log: Log | None, life: int = 0) -> list[Message]:
    """Return a message from member `at` to each of the other voters."""
    return [Message(kind, at, to, term, life, log) for to in voters_of(log) if to != at]


def changed(state: State, at: int, member: Member, *sent: Message) -> State:
    """Return a copy of `state` with member `at` replaced and the `sent` messages added."""
    members = (*state.members[:at], member, *state.members[at + 1 :])
    return state._replace(members=members, messages=state.messages | set(sent))


def is_up_to_date(candidate: Log | None, voter: Log | None) -> bool:
    """Whether the candidate's log is up to date by Raft's rule. Within a term, only the promotion adds to a log."""
    return voter is None or (
        candidate is not None and (candidate.term, candidate.promoted) >= (voter.term, voter.promoted)
    )


class Rules:
    """Generates the steps of the model. `without` names the rules that are left out."""

    def __init__(self, terms: int, disks: int, without: frozenset[str]) -> None:
        self.terms = terms
        self.disks = disks
        self.without = without

    def steps(self, state: State) -> Iterator[Step]:
        """Yield every possible step from `state`."""
        for index, member in enumerate(state.members):
            if member.role != FOLLOWER:
                yield f"{index + 1} crashes", changed(state, index, member._replace(role=FOLLOWER))
            # The other searches cover the founders' disks.
            if state.disks_lost < self.disks and (index == LATER or len(state.members) == MEMBERS):
                yield f"{index + 1} loses its disk", self.lose_disk(state, index)
            if member.term < self.terms:
                yield from self.campaign(state, index)
            yield from self.elect(state, index)
            yield from self.commit(state, index)
            if member.role == LEADER and len(state.members) > MEMBERS:
                yield from self.serve_learner(state, index)
        for message in state.messages:
            yield from self.receive(state, message)

    def lose_disk(self, state: State, at: int) -> State:
        """Restart member `at` with an empty disk."""
        return changed(state, at, Member(life=state.members[at].life + 1))._replace(
            disks_lost=state.disks_lost + 1,
            later_voter_lost=at == LATER and any(log.promoted for log in state.committed),
        )

    def serve_learner(self, state: State, at: int) -> Iterator[Step]:
        """Let leader `at` send its log to the learner, or promote the learner."""
        me = state.members[at]
        if me.log is None or me.log.promoted:
            return
        followers = {index for index, member in enumerate(state.members) if member.term <= me.term}
        if is_majority(followers, me.log) or "confirmed" in self.without:
            first = Message("first entries", at, LATER, me.term, state.members[LATER].life, me.log)
            yield f"{at + 1} sends first entries", changed(state, at, me, first)
        if me.log in state.committed and Message("ack", LATER, at, me.term, log=me.log) in state.messages:
            log = me.log._replace(promoted=True)
            sent = to_other_voters("append", at, me.term, log)
            yield f"{at + 1} promotes {LATER + 1}", changed(state, at, me._replace(log=log), *sent)

    def campaign(self, state: State, at: int) -> Iterator[Step]:
        """Make member `at` a candidate, and send its vote requests."""
        me = state.members[at]
        if me.role == LEADER or me.lost or at not in voters_of(me.log):
            return
        if me.log is None and at != 0 and "all" not in self.without:
            return
        term = me.term + 1
        requests = to_other_voters("ask", at, term, me.log, me.life if me.log is None else 0)
        yield (
            f"{at + 1} campaigns in term {term}",
            changed(state, at, me._replace(term=term, vote=at, role=CANDIDATE), *requests),
        )

    def elect(self, state: State, at: int) -> Iterator[Step]:
        """Make candidate `at` the leader, if it has enough votes."""
        me = state.members[at]
        if me.role != CANDIDATE:
            return
        founding = me.log is None
        votes = {
            message.from_
            for message in state.messages
            if (message.kind, message.to, message.term) == ("vote", at, me.term)
            and (not founding or message.life == me.life or "echo" in self.without)
        }
        votes.add(at)
        if not is_majority(votes, me.log) or (founding and len(votes) < MEMBERS and "all" not in self.without):
            return
        log = Log((at, me.term, me.life), me.term) if me.log is None else me.log._replace(term=me.term)
        sent = to_other_voters("append", at, me.term, log)
        yield f"{at + 1} leads term {me.term}", changed(state, at, me._replace(role=LEADER, log=log), *sent)
        if founding and "stored" in self.without:
            yield f"{at + 1} sends its first entry and crashes", changed(state, at, me._replace(role=FOLLOWER), *sent)

    def commit(self, state: State, at: int) -> Iterator[Step]:
        """Let leader `at` commit the entry for its term, if a majority has stored that entry."""
        me = state.members[at]
        if me.role != LEADER or me.log is None or me.log in state.committed:
            return
        stored = {
            message.from_
            for message in state.messages
            if (message.kind, message.to, message.term, message.log) == ("ack", at, me.term, me.log)
        }
        if is_majority(stored | {at}, me.log):
            yield f"{at + 1} commits", state._replace(committed=state.committed | {me.log})

    def receive(self, state: State, message: Message) -> Iterator[Step]:
        """Deliver one message."""
        me = state.members[message.to]
        after = state
        if message.kind == "ask":
            after = (
                self.on_founding_request(state, me, message) if message.log is None else self.ask(state, me, message)
            )
        elif message.kind == "append":
            after = self.append(state, me, message)
        elif message.kind == "first entries":
            after = self.first_entries(state, me, message)
        if after != state:
            yield f"{message.to + 1} gets {message.kind} of term {message.term} from {message.from_ + 1}", after

    def on_founding_request(self, state: State, me: Member, message: Message) -> State:
        """Handle a request for a founding vote.

        A member that has a log refuses. If the candidate is `blank`, it then concludes that it has lost its disk.
        """
        at, from_ = message.to, message.from_
        if me.log is not None:
            asking = state.members[from_]
            if asking.blank and asking.life == message.life and "blank" not in self.without:
                return changed(state, from_, asking._replace(lost=True, role=FOLLOWER))
            return state
        if me.lost or message.term <= me.term:
            return state
        me = me._replace(term=message.term, vote=from_, voted=True, role=FOLLOWER)
        return changed(state, at, me, Message("vote", at, from_, message.term, message.life))

    def takes_part(self, me: Member) -> bool:
        """Whether the member may vote and accept entries in an existing group."""
        return not (me.blank or me.lost) or "blank" in self.without

    def ask(self, state: State, me: Member, message: Message) -> State:
        """Handle an ordinary Raft vote request. The vote is only granted if `takes_part` is true."""
        at, from_ = message.to, message.from_
        if not self.takes_part(me):
            return changed(state, at, me._replace(lost=True, role=FOLLOWER))
        if message.term < me.term:
            return state
        if message.term > me.term:
            me = me._replace(term=message.term, vote=NO_VOTE, role=FOLLOWER)
        if me.vote not in (NO_VOTE, from_) or me.role != FOLLOWER or not is_up_to_date(message.log, me.log):
            return changed(state, at, me)
        return changed(state, at, me._replace(vote=from_), Message("vote", at, from_, message.term))

    def append(self, state: State, me: Member, message: Message) -> State:
        """Handle an append from a leader that counts this member as a voter."""
        if not self.takes_part(me):
            return changed(state, message.to, me._replace(lost=True, role=FOLLOWER))
        return self.store(state, me, message)

    def first_entries(self, state: State, me: Member, message: Message) -> State:
        """Handle an append from a leader that counts this member as a learner."""
        if me.lost or (me.blank and message.life != me.life and "named" not in self.without):
            return state
        return self.store(state, me, message)

    def store(self, state: State, me: Member, message: Message) -> State:
        """Store the leader's log and acknowledge it."""
        at = message.to
        if message.term < me.term or message.log is None:
            return state
        if me.log is not None and me.log.group != message.log.group:
            return state  # the append is from another group
        if not is_up_to_date(message.log, me.log):
            return state  # an earlier append of this leader
        vote = me.vote if message.term == me.term else NO_VOTE
        me = me._replace(term=message.term, vote=vote, role=FOLLOWER, log=message.log)
        return changed(state, at, me, Message("ack", at, message.from_, message.term, log=message.log))


def final_state(steps: Iterator[Step], otherwise: State) -> State:
    """Return the state after the last step, or `otherwise` if there are no steps."""
    for _, after in steps:
        otherwise = after
    return otherwise


def can_recover(state: State) -> bool:
    """Whether the group can commit once faults stop, with members campaigning one at a time and no message loss."""
    calm = Rules(terms=1 << 30, disks=0, without=frozenset())
    highest = max(member.term for member in state.members)
    state = State(tuple(member._replace(role=FOLLOWER) for member in state.members))
    for at in (*range(MEMBERS), *range(MEMBERS)):
        highest += 1
        state = changed(state, at, state.members[at]._replace(term=highest))._replace(messages=frozenset())
        state = final_state(calm.campaign(state, at), state)
        for kind in ("ask", "append"):
            for message in sorted((sent for sent in state.messages if sent.kind == kind), key=lambda sent: sent.to):
                state = final_state(calm.receive(state, message), state)
            state = final_state(calm.elect(state, at), state)
        if any(True for _ in calm.commit(state, at)):
            return True
    return False


def find_violation(before: State, after: State) -> str:
    """Return the name of the safety invariant that a step violates, or "" if there is none."""
    if len({log.group for log in after.committed}) > 1:
        return "two groups"
    if after.later_voter_lost and after.members[LATER].log is not None:
        return "lost voter returns"
    for old, new in zip(before.members, after.members, strict=True):
        if new.lost and new.life == 0:
            return "false loss"
        if new.role == LEADER and old.role != LEADER:
            owed = (log for log in after.committed if log.term < new.term)
            if not all(is_up_to_date(old.log, log) for log in owed):
                return "lost entry"
    return ""


def told(before: dict[State, tuple[State, str] | None], state: State) -> tuple[str, ...]:
    """Return the trace that leads to a state."""
    trace = []
    step = before[state]
    while step is not None:
        trace.append(step[1])
        step = before[step[0]]
    return tuple(reversed(trace))


def explore(*, start: str = "nothing", terms: int = 2, disks: int = 1, without: str = "") -> Found:
    """Search breadth-first, up to `terms` terms and `disks` lost disks, and stop at the first violation."""
    rules = Rules(terms, disks, frozenset(filter(None, [without])))
    first = INITIAL_STATES[start]
    before: dict[State, tuple[State, str] | None] = {first: None}
    calm: dict[tuple[Member, ...], bool] = {}
    frontier = [first]
    while frontier:
        next_frontier = []
        for state in frontier:
            for action, after in rules.steps(state):
                if after in before:
                    continue
                before[after] = (state, action)
                broken = find_violation(state, after)
                if broken == "false loss" and without == "all":
                    broken = ""  # a late founder does look like a lost disk then; go on to the greater harm
                if not broken and not without:
                    if after.members not in calm:
                        calm[after.members] = can_recover(after)
                    broken = "" if calm[after.members] else "stuck"
                if broken:
                    return Found(len(before), broken, told(before, after))
                next_frontier.append(after)
        frontier = next_frontier
    return Found(len(before), "", ())


# For each rule, the initial state and the number of terms needed to find a violation when the rule is omitted.
SEARCHES: dict[str, tuple[str, int]] = {
    "all": ("nothing", 1),
    "echo": ("nothing", 1),
    "blank": ("a group", 3),
    "stored": ("nothing", 1),
    "confirmed": ("a learner", 2),
    "named": ("a learner", 1),
}


def main(arguments: list[str] | None = None) -> int:
    """Run the command. Returns 1 if a result is not the expected one."""
    parser = argparse.ArgumentParser(prog="python -m tenure.sim.founding", description=__doc__)
    parser.add_argument("--terms", type=int, default=2, help="the highest term to explore with all rules on")
    parser.add_argument("--disks", type=int, default=1, help="how many disks may be lost")
    options = parser.parse_args(arguments)
    as_expected = True
    for start in INITIAL_STATES:
        result = explore(start=start, terms=options.terms, disks=options.disks)
        as_expected &= not result.broken
        show(f"every rule, from {start}", result)
    for name, (start, terms) in SEARCHES.items():
        result = explore(start=start, terms=terms, disks=options.disks, without=name)
        as_expected &= bool(result.broken)
        show(f"without {name!r}, from {start}", result)
    return 0 if as_expected else 1


def show(what: str, found: Found) -> None:
    """Print a result and its trace."""
    print(f"{what:36} {found.broken or 'holds':18} {found.states} states", flush=True)
    for number, step in enumerate(found.way, 1):
        print(f"    {number:2}. {step}")


if __name__ == "__main__":
    sys.exit(main())
