"""An explicit-state model of group creation, with three founders that can crash or lose a disk at any step.
One search adds a fourth member, which can be promoted and lose its disk.

    python -m tests.model.founding

The search tries every message order, including late, duplicated and lost messages. In every state it checks that at
most one group has committed entries, that no leader lacks a committed entry, that no term is led twice, that a voter
which lost its disk stays without entries, that no other member believes it lost its disk, and that the group is not
stuck (if no more faults occur, the remaining members can elect a leader and commit). Disabling any one of the rules
makes a check fail, and the shortest trace to that failure is printed.

The rules mirror `admission.pyx`, `election.pyx` and `outbox.pyx` in `_raft`. Pre-vote is omitted, so the model allows
more behaviours than the code. A promotion takes effect when it is stored, and the round that confirms a leader is a
single step. A member with a *slow disk* syncs in a step of its own, so it can send messages and crash before that.
"""

import argparse
import dataclasses
import sys
from dataclasses import dataclass
from typing import NamedTuple
lazy from collections.abc import Iterator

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
    "connection": "a request for a founding vote can reach a member that has lost its disk since it was sent",
    "own-vote": "a candidate wins by the votes of its peers, before its own vote is durable (H68)",
    "durable-log": "a member asks for votes with entries that are only in its memory (H69)",
    "nonce": "a member that starts with an empty log keeps the group's nonce from its disk (H72)",
}


Nonce = tuple[int, int, int]  # identifies a group by its founder, and the founder's term and incarnation


class Log(NamedTuple):
    """A non-empty log, represented by its first (founding) entry, its last term, and whether it has the promotion."""

    group: Nonce
    term: int
    promoted: bool = False


class Member(NamedTuple):
    """The state of one member, as it is in memory.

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
    stale_nonce: Nonce | None = None  # the nonce of a first entry that the member never stored
    unsynced: Unsynced | None = None  # None if the disk has everything

    @property
    def blank(self) -> bool:
        """Whether the member has neither a log nor a founding vote."""
        return self.log is None and not self.voted


class Unsynced(NamedTuple):
    """The writes that a member has not synced yet."""

    disk: Member  # what a crash would leave
    waiting: frozenset[Message] = frozenset()  # the messages that leave after the sync


class Message(NamedTuple):
    """A message in flight. It may arrive at any time, and repeatedly."""

    kind: str  # ask, founding vote, vote, append, ack, or "first entries": an append to a learner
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
    broken: str  # "stuck", a result of `find_violation`, or empty if every check holds
    way: tuple[str, ...]


Step = tuple[str, State]

FIRST_LOG = Log((0, 1, 0), 1)
FOUNDED = (
    Member(1, 0, voted=True, log=FIRST_LOG, role=LEADER),
    *(Member(1, 0, voted=True, log=FIRST_LOG),) * (MEMBERS - 1),
)
SECOND_LOG = FIRST_LOG._replace(term=2)
# A search starts before the group exists, after member 1 has founded it, after that leader has added a learner, or just
# after it has won a second term, whose entry no other member has yet.
INITIAL_STATES: dict[str, State] = {
    "nothing": State(),
    "a group": State(FOUNDED, committed=frozenset([FIRST_LOG])),
    "a learner": State(
        (*FOUNDED, Member(1, log=FIRST_LOG)),
        frozenset([Message("first entries", 0, LATER, 1, 0, FIRST_LOG)]),
        committed=frozenset([FIRST_LOG]),
    ),
    "a new term": State(
        (FOUNDED[0]._replace(term=2, log=SECOND_LOG), *(member._replace(term=2) for member in FOUNDED[1:])),
        frozenset(Message("append", 0, to, 2, log=SECOND_LOG) for to in range(1, MEMBERS)),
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
    messages = state.messages.union(sent) if sent else state.messages
    return State(members, messages, state.committed, state.disks_lost, state.later_voter_lost)


def restarted(member: Member) -> Member:
    """Return the member after a crash, which leaves only what is on its disk."""
    return member.unsynced.disk if member.unsynced else member._replace(role=FOLLOWER)


def is_log_durable(member: Member) -> bool:
    """Whether a crash would leave the member's whole log."""
    return member.unsynced is None or member.unsynced.disk.log == member.log


def is_up_to_date(candidate: Log | None, voter: Log | None) -> bool:
    """Whether the candidate's log is up to date by Raft's rule. Within a term, only the promotion adds to a log."""
    return voter is None or (
        candidate is not None and (candidate.term, candidate.promoted) >= (voter.term, voter.promoted)
    )


class Rules:
    """Generates the steps of the model. `without` names the rules that are left out."""

    def __init__(self, terms: int, disks: int, slow_disks: int, without: frozenset[str]) -> None:
        self.terms = terms
        self.disks = disks
        self.slow_disks = slow_disks
        self.without = without

    def steps(self, state: State) -> Iterator[Step]:
        """Yield every possible step from `state`."""
        for index, member in enumerate(state.members):
            if member.role != FOLLOWER:
                yield f"{index + 1} steps down", changed(state, index, member._replace(role=FOLLOWER))
            yield from self.sync_or_crash(state, index)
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

    def write(self, state: State, at: int, member: Member, *sent: Message) -> State:
        """Change member `at` in memory, and send the messages that need not wait for its disk.

        If `slow_disks` other members have unsynced writes already, the member syncs in the same step.
        """
        old = state.members[at]
        if member == old and state.messages.issuperset(sent):
            return state
        unsynced = old.unsynced
        if unsynced is None:
            slow_disks = sum(other.unsynced is not None for other in state.members)
            if slow_disks >= self.slow_disks or restarted(member) == restarted(old):
                return changed(state, at, member, *sent)
            unsynced = Unsynced(restarted(old))
        waiting = {message for message in sent if self.must_wait(message, unsynced.disk)} - state.messages
        member = member._replace(unsynced=unsynced._replace(waiting=unsynced.waiting | waiting))
        return changed(state, at, member, *(message for message in sent if message not in waiting))

    def must_wait(self, message: Message, disk: Member) -> bool:
        """Whether the message leaves only after its sender's next sync."""
        is_from_founder = message.kind == "append" and disk.log is None
        return message.kind in ("founding vote", "vote", "ack") or (is_from_founder and "stored" not in self.without)

    def sync_or_crash(self, state: State, at: int) -> Iterator[Step]:
        """Let the unsynced writes of member `at` succeed, get lost in a crash, or partly fit on a full disk."""
        me = state.members[at]
        if me.unsynced is None:
            return  # a crash would have the same effect as stepping down
        disk, waiting = me.unsynced
        yield f"{at + 1} syncs", changed(state, at, me._replace(unsynced=None), *waiting)
        yield f"{at + 1} crashes", changed(state, at, disk)
        without_entries = me._replace(role=FOLLOWER, log=disk.log, unsynced=None)
        if disk.log is None and me.log is not None and "nonce" in self.without:
            without_entries = without_entries._replace(stale_nonce=me.log.group)
        yield f"{at + 1} stores all but its entries on a full disk, and restarts", changed(state, at, without_entries)

    def lose_disk(self, state: State, at: int) -> State:
        """Restart member `at` with an empty disk."""
        if "connection" not in self.without:
            # A message dies with its connection, and `raft_repeat_vote_request` never repeats these requests.
            # Other messages would be lost too, but no rule depends on that.
            requests = {sent for sent in state.messages if (sent.kind, sent.to, sent.log) == ("ask", at, None)}
            state = state._replace(messages=state.messages - requests)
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
            yield f"{at + 1} sends first entries", self.write(state, at, me, first)
        if me.log in state.committed and Message("ack", LATER, at, me.term, log=me.log) in state.messages:
            log = me.log._replace(promoted=True)
            sent = to_other_voters("append", at, me.term, log)
            yield f"{at + 1} promotes {LATER + 1}", self.write(state, at, me._replace(log=log), *sent)

    def campaign(self, state: State, at: int) -> Iterator[Step]:
        """Make member `at` a candidate, and send its vote requests."""
        me = state.members[at]
        if me.role == LEADER or me.lost or at not in voters_of(me.log):
            return
        if me.log is None and at != 0 and "all" not in self.without:
            return
        if not is_log_durable(me) and "durable-log" not in self.without:
            return
        term = me.term + 1
        requests = to_other_voters("ask", at, term, me.log, me.life if me.log is None else 0)
        yield (
            f"{at + 1} campaigns in term {term}",
            self.write(state, at, me._replace(term=term, vote=at, role=CANDIDATE), *requests),
        )

    def elect(self, state: State, at: int) -> Iterator[Step]:
        """Make candidate `at` the leader, if it has enough votes."""
        me = state.members[at]
        if me.role != CANDIDATE:
            return
        founding = me.log is None
        if founding and me.stale_nonce is not None:
            return  # the votes echo the nonce of this attempt, so they seem to come from another group
        kind = "founding vote" if founding else "vote"  # in the code, their nonces tell them apart
        votes = {
            message.from_
            for message in state.messages
            if (message.kind, message.to, message.term) == (kind, at, me.term)
            and (not founding or message.life == me.life or "echo" in self.without)
        }
        if me.unsynced is None:
            votes.add(at)
        elif "own-vote" not in self.without:
            return
        if not is_majority(votes, me.log) or (founding and len(votes) < MEMBERS and "all" not in self.without):
            return
        log = Log((at, me.term, me.life), me.term) if me.log is None else me.log._replace(term=me.term)
        sent = to_other_voters("append", at, me.term, log)
        yield f"{at + 1} leads term {me.term}", self.write(state, at, me._replace(role=LEADER, log=log), *sent)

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
        if is_log_durable(me):
            stored.add(at)
        if is_majority(stored, me.log):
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
            if me.unsynced is not None:
                return state  # the refusal waits for the sync, so it is like the answer to a later copy of the request
            asking = state.members[from_]
            if asking.blank and asking.life == message.life and "blank" not in self.without:
                return self.write(state, from_, asking._replace(lost=True, role=FOLLOWER))
            return state
        if me.lost or message.term <= me.term:
            return state
        me = me._replace(term=message.term, vote=from_, voted=True, role=FOLLOWER)
        return self.write(state, at, me, Message("founding vote", at, from_, message.term, message.life))

    def takes_part(self, me: Member) -> bool:
        """Whether the member may vote and accept entries in an existing group."""
        return not (me.blank or me.lost) or "blank" in self.without

    def ask(self, state: State, me: Member, message: Message) -> State:
        """Handle an ordinary Raft vote request. The vote is only granted if `takes_part` is true."""
        at, from_ = message.to, message.from_
        if not self.takes_part(me):
            return self.write(state, at, me._replace(lost=True, role=FOLLOWER))
        if message.term < me.term:
            return state
        if message.term > me.term:
            me = me._replace(term=message.term, vote=NO_VOTE, role=FOLLOWER)
        if me.vote not in (NO_VOTE, from_) or me.role != FOLLOWER or not is_up_to_date(message.log, me.log):
            return self.write(state, at, me)
        return self.write(state, at, me._replace(vote=from_), Message("vote", at, from_, message.term))

    def append(self, state: State, me: Member, message: Message) -> State:
        """Handle an append from a leader that counts this member as a voter."""
        if not self.takes_part(me):
            return self.write(state, message.to, me._replace(lost=True, role=FOLLOWER))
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
        if (me.stale_nonce if me.log is None else me.log.group) not in (None, message.log.group):
            return state  # the append is from another group
        if not is_up_to_date(message.log, me.log):
            return state  # an earlier append of this leader
        vote = me.vote if message.term == me.term else NO_VOTE
        me = me._replace(term=message.term, vote=vote, role=FOLLOWER, log=message.log)
        return self.write(state, at, me, Message("ack", at, message.from_, message.term, log=message.log))


def final_state(steps: Iterator[Step], otherwise: State) -> State:
    """Return the state after the last step, or `otherwise` if there are no steps."""
    for _, after in steps:
        otherwise = after
    return otherwise


def can_recover(state: State) -> bool:
    """Whether the group can commit once faults stop, with members campaigning one at a time and no message loss."""
    calm = Rules(terms=1 << 30, disks=0, slow_disks=0, without=frozenset())
    highest = max(member.term for member in state.members)
    state = State(tuple(member._replace(role=FOLLOWER, unsynced=None) for member in state.members))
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
            if any(message.kind == "append" and message.log == new.log for message in before.messages):
                return "term led twice"
    return ""


# Violations that a search without a rule passes over, so that it goes on to the greater harm.
LESSER_HARM = {("all", "false loss"), ("all", "stuck"), ("blank", "term led twice")}


def told(before: dict[State, tuple[State, str] | None], state: State) -> tuple[str, ...]:
    """Return the trace that leads to a state."""
    trace = []
    step = before[state]
    while step is not None:
        trace.append(step[1])
        step = before[step[0]]
    return tuple(reversed(trace))


def explore(*, start: str = "nothing", terms: int = 2, disks: int = 1, slow_disks: int = 0, without: str = "") -> Found:
    """Search breadth-first, up to `terms` terms and `disks` lost disks, and stop at the first violation.

    At most `slow_disks` members have unsynced writes at the same time.
    """
    rules = Rules(terms, disks, slow_disks, frozenset(filter(None, [without])))
    first = INITIAL_STATES[start]
    before: dict[State, tuple[State, str] | None] = {first: None}
    calm: dict[tuple[Member, ...], bool] = {}
    frontier = [first]
    while frontier:
        next_frontier = []
        for state in frontier:
            for action, after in rules.steps(state):
                # Check a step even if its state is known: a wrong election can end in the same state as a right one.
                broken = find_violation(state, after)
                if (without, broken) in LESSER_HARM:
                    broken = ""
                if not broken and after in before:
                    continue
                before.setdefault(after, (state, action))
                if not broken and (without, "stuck") not in LESSER_HARM:
                    if after.members not in calm:
                        calm[after.members] = can_recover(after)
                    broken = "" if calm[after.members] else "stuck"
                if broken:
                    return Found(len(before), broken, (*told(before, state), action))
                next_frontier.append(after)
        frontier = next_frontier
    return Found(len(before), "", ())


@dataclass(frozen=True)
class Bounds:
    """The initial state and the limits of a search, as `explore` takes them."""

    start: str
    terms: int = 2
    disks: int = 0
    slow_disks: int = 0

    def __str__(self) -> str:
        return f"from {self.start}, terms {self.terms}, lost {self.disks}, slow {self.slow_disks}"

    def explore(self, without: str = "") -> Found:
        """Search within these bounds."""
        return explore(**dataclasses.asdict(self), without=without)


# The searches with every rule. Lost and slow disks multiply each other's states, so only long searches have both.
STANDARD_SEARCHES = (
    Bounds("nothing", disks=1),
    Bounds("a group", disks=1),
    Bounds("a learner", disks=1),
    Bounds("nothing", slow_disks=1),
    Bounds("a group", slow_disks=1),
    Bounds("a new term", terms=3, slow_disks=1),
)
LONG_SEARCHES = (
    Bounds("nothing", disks=1, slow_disks=1),
    Bounds("a group", disks=1, slow_disks=1),
    Bounds("a group", slow_disks=3),
    Bounds("a group", terms=3, disks=1),
)

# For each rule, a search that finds a violation when the rule is omitted.
SEARCHES: dict[str, Bounds] = {
    "all": Bounds("nothing", terms=1, disks=1),
    "echo": Bounds("nothing", terms=1, disks=1),
    "blank": Bounds("a group", terms=3, disks=1),
    "stored": Bounds("nothing", terms=1, slow_disks=1),
    "confirmed": Bounds("a learner", disks=1),
    "named": Bounds("a learner", terms=1, disks=1),
    "connection": Bounds("nothing", disks=1),
    "own-vote": Bounds("a group", slow_disks=1),
    "durable-log": Bounds("a new term", terms=3, slow_disks=1),
    "nonce": Bounds("nothing", terms=1, slow_disks=1),
}


def main(arguments: list[str] | None = None) -> int:
    """Run the command. Returns 1 if a result is not the expected one."""
    parser = argparse.ArgumentParser(prog="python -m tests.model.founding", description=__doc__)
    parser.add_argument("--terms", type=int, help="the highest term to explore with all rules on")
    parser.add_argument("--disks", type=int, help="how many disks may be lost, in the searches that lose any")
    parser.add_argument("--long", action="store_true", help="run the larger searches (takes minutes and a gigabyte)")
    options = parser.parse_args(arguments)
    searches = [("", bounds) for bounds in (LONG_SEARCHES if options.long else STANDARD_SEARCHES)]
    if not options.long:
        searches += SEARCHES.items()
    as_expected = True
    for rule, standard in searches:
        bounds = dataclasses.replace(
            standard,
            terms=standard.terms if options.terms is None or rule else options.terms,
            disks=standard.disks if options.disks is None or not standard.disks else options.disks,
        )
        result = bounds.explore(without=rule)
        as_expected &= bool(result.broken) == bool(rule)
        show(f"without {rule!r}" if rule else "every rule", bounds, result)
    return 0 if as_expected else 1


def show(rules: str, bounds: Bounds, found: Found) -> None:
    """Print a result and its trace."""
    print(f"{rules:22} {bounds!s:41} {found.broken or 'holds':18} {found.states} states", flush=True)
    for number, step in enumerate(found.way, 1):
        print(f"    {number:2}. {step}")


if __name__ == "__main__":
    sys.exit(main())
