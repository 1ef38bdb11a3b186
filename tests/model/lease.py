"""An explicit-state model of leases, grants, promises, transfers, restarts and membership changes.

`python -m tests.model.lease` visits every reachable state of a small, bounded cluster (a "world"). With all guards on,
every invariant must hold. With one guard off, the invariant that it protects must fail, and the search finds the
shortest trace to that failure. The transition rules are in `tenure._dev.proof.model_rules`. See
`docs/internals/model.md` for an explanation of the model and its results.
"""

import argparse
import dataclasses
import sys
import time
from dataclasses import dataclass
lazy from collections.abc import Callable, Iterable

from tests.model.lease_trace import Trace, format_trace

from tenure._dev.proof.model_search import CHANGES, Search
from tenure._dev.proof.model_search import INVARIANTS as _INVARIANTS

__all__ = [
    "GAPS",
    "INVARIANTS",
    "LONG_WORLDS",
    "NOT_EXPRESSED",
    "UNLIMITED",
    "WORLDS",
    "Gap",
    "Result",
    "World",
    "explore",
    "main",
]

INVARIANTS: tuple[str, ...] = _INVARIANTS[1:]

UNLIMITED = 15
"""A budget that never runs out. It is never decremented, so it does not enlarge the state space."""


@dataclass(frozen=True)
class World:
    """The bounds of a search: the members, and how often each kind of event may occur (possibly UNLIMITED)."""

    idea: str
    members: int = 3
    # Initially, the first `voters` nodes are voters, the next `learners` are learners, and the rest have not joined.
    voters: int = 3
    learners: int = 0
    terms: int = 2
    # The maximum log length, excluding the first entry, which all members have applied at the start.
    log: int = 2
    # The lease duration in time steps. One step advances a slow clock by 7 units and a fast clock by 9.
    steps: int = 1
    writes: int = UNLIMITED
    restarts: int = 0
    transfers: int = 0
    changes: int = 0  # membership changes; leaving a joint configuration does not count as one
    change_kinds: tuple[str, ...] = ()
    step_downs: bool = False  # leaders may step down at any time, with or without releasing promises
    late: bool = False  # lease extensions may be published some time after they are computed
    reader: bool = False  # model one read's three steps: begin, check the lease, load the applied index
    # Whether members start without having saved their maximum promise duration to disk.
    bound_unsaved: bool = False
    unread_clocks: bool = False  # a clock may be unreadable for a moment
    # Whether followers may delay applying committed entries.
    slow_apply: bool = False
    grants: int = 0  # how many grants leaders may give
    # Whether only learners get grants. The learner then models a voter that is left out of an election, as can happen
    # in a group of five.
    only_learners_hold: bool = False
    lost_disks: bool = False  # the initial learners may lose their disks, before or after a promotion


@dataclass(frozen=True)
class Gap:
    """Describes the effect of disabling one guard.

    `world` names the world to search. `breaks` is the invariant expected to fail there; None means all should hold.
    """

    hazard: str
    world: str
    breaks: str | None


@dataclass(frozen=True)
class Result:
    """The result of a search."""

    world: World
    gaps: tuple[str, ...]
    violation: str | None
    exhausted: bool
    states: int
    leased_states: int
    transitions: dict[str, int]
    depth: int
    cpu_seconds: float
    collision_probability: float
    trace: Trace

    def explain(self) -> str:
        """Describe the steps that lead to the violation, and how each step changed the members."""
        return "\n".join(format_trace(self.trace))


_TWO_CHANGES = World("two membership changes in a row", log=3, writes=0, changes=2, change_kinds=("remove",))

WORLDS: dict[str, World] = {
    "core": World("elections, transfers, restarts", transfers=UNLIMITED, restarts=UNLIMITED),
    "step-down": World(
        "leaders step down, with or without releasing promises",
        transfers=UNLIMITED,
        step_downs=True,
        restarts=1,
        writes=0,
        log=1,
    ),
    "terms": World("three terms", terms=3, log=3, writes=0, transfers=UNLIMITED),
    "clocks": World("two-step leases, with messages and clock readings that are one step old", steps=2),
    "bounds": World(
        "unreadable clocks, and promise bounds that are not yet durable",
        restarts=1,
        unread_clocks=True,
        bound_unsaved=True,
    ),
    "late": World("delayed lease extensions", transfers=UNLIMITED, late=True),
    "reader": World("one lease check, step by step", reader=True),
    "pair": World(
        "one of two voters is removed", members=2, voters=2, log=3, writes=0, changes=1, change_kinds=("remove",)
    ),
    "removals": dataclasses.replace(_TWO_CHANGES, slow_apply=True),
    "removals-restart": dataclasses.replace(_TWO_CHANGES, restarts=1),
    "replace": World(
        "a member leaves and comes back", log=3, writes=0, changes=2, change_kinds=("remove", "add"), restarts=0
    ),
    "shrink": World(
        "shrinking jointly from three voters to one", log=3, writes=0, changes=1, change_kinds=("joint-shrink",)
    ),
    "grow": World(
        "growing from one voter to three, jointly or one by one",
        voters=1,
        log=3,
        writes=0,
        changes=2,
        change_kinds=("joint-grow", "add"),
        slow_apply=True,
    ),
    "learner": World(
        "a learner becomes a voter",
        voters=2,
        learners=1,
        writes=0,
        changes=1,
        change_kinds=("promote",),
        slow_apply=True,
    ),
    "lost-disk": World(
        "a learner becomes a voter, and loses its disk",
        voters=2,
        learners=1,
        terms=3,
        log=3,
        writes=0,
        changes=1,
        change_kinds=("promote",),
        lost_disks=True,
    ),
    "grants": World("grants, elections, leaders that step down", grants=UNLIMITED, step_downs=True),
    "grants-restart": World("grants and restarts", terms=1, grants=UNLIMITED, restarts=UNLIMITED),
    "grants-bounds": World(
        "a grantor restarts, and bounds are not yet durable", log=1, writes=0, grants=1, restarts=1, bound_unsaved=True
    ),
    "grants-aside": World(
        "a grant holder whose vote is not needed to elect a leader",
        members=4,
        learners=1,
        log=1,
        writes=0,
        grants=UNLIMITED,
        only_learners_hold=True,
        transfers=1,
        step_downs=True,
    ),
    "grants-removal": World(
        "grants while a member is removed", terms=1, grants=UNLIMITED, changes=2, change_kinds=("remove",)
    ),
}

LONG_WORLDS: dict[str, World] = {
    "core-long": World(
        "everything at once in two terms, and followers that apply late",
        transfers=UNLIMITED,
        restarts=UNLIMITED,
        step_downs=True,
        unread_clocks=True,
        slow_apply=True,
    ),
    "terms-long": World(
        "three terms with restarts and step-downs",
        terms=3,
        writes=0,
        transfers=UNLIMITED,
        restarts=UNLIMITED,
        step_downs=True,
    ),
    "terms-write-long": World(
        "three terms, with a write in any of them", terms=3, log=3, transfers=UNLIMITED, step_downs=True
    ),
    "clocks-long": World(
        "three-step leases, with restarts and transfers", steps=3, transfers=UNLIMITED, restarts=1, writes=0, log=1
    ),
    "fourth-long": World(
        "a fourth member joins, with restarts and transfers",
        members=4,
        writes=0,
        changes=1,
        change_kinds=("add",),
        restarts=1,
        transfers=1,
    ),
    "swap-long": World(
        "a joint change replaces one of three members",
        members=4,
        log=3,
        writes=0,
        changes=1,
        change_kinds=("joint-swap",),
    ),
    "removals-long": dataclasses.replace(_TWO_CHANGES, restarts=2, slow_apply=True, change_kinds=("remove", "demote")),
}

GAPS: dict[str, Gap] = {
    "H01": Gap("the leader measures a promise from when the reply arrives", "core", "commit-under-lease"),
    "H02": Gap("a leader assumes that it has a lease, without checking the expiry", "core", "commit-under-lease"),
    "H03-word": Gap("TimeoutNow is sent while the lease is valid", "core", "commit-under-lease"),
    "H03-resume": Gap("after an aborted transfer the leader continues in its term", "core", "commit-under-lease"),
    "H03-late": Gap("a release applies to any term; a late TimeoutNow is obeyed", "terms", "commit-under-lease"),
    "H04-wait": Gap("a restarted member has forgotten its promise", "core", "commit-under-lease"),
    "H04-bound": Gap("a promise is made before its bound is durable", "bounds", "commit-under-lease"),
    "H04-wiped": Gap("an emptied directory counts as one that never joined", "core", "commit-under-lease"),
    "H05": Gap("forgetting the leader also drops the promise", "core", "commit-under-lease"),
    "H06": Gap("time is counted in ticks, and a tick can be missed", "core", "commit-under-lease"),
    "H07": Gap("the leader uses the requested duration, not the promised one", "bounds", "commit-under-lease"),
    "H08": Gap("a promise runs from a clock reading older than the message", "clocks", "commit-under-lease"),
    "H10": Gap("a lease is as long as the promise, with no margin for clock drift", "core", "commit-under-lease"),
    "H11": Gap("a read reuses a lease check from before the read began", "reader", "stale-read"),
    "H12": Gap("a message carries a commit index that its leader has not applied", "core", "holder-behind"),
    "H13": Gap("a leader has a lease before its own first entry is applied", "core", "holder-behind"),
    "H14": Gap("a sole voter's lease never expires, even after the group grows to three", "grow", "commit-under-lease"),
    "H15": Gap("a removed leader keeps leading and counts its own acknowledgement", "pair", "commit-under-lease"),
    "H16-half": Gap("one half of a joint configuration is enough", "shrink", "commit-under-lease"),
    "H16-switch": Gap("a configuration change does not recompute the lease", "grow", "commit-under-lease"),
    "H17-applied": Gap("a change is proposed before the previous one is applied", "removals", "commit-under-lease"),
    "H17-carried": Gap(
        "a change is sent without announcing that the previous one is committed", "removals", "commit-under-lease"
    ),
    "H17-campaign": Gap("a member with a committed, unapplied change campaigns", "removals", "commit-under-lease"),
    "H17-durable": Gap(
        "the commit index that came with a change is lost by a restart", "removals-restart", "commit-under-lease"
    ),
    "H18-learner": Gap(
        "a learner that has not heard of its promotion does not keep its promise", "learner", "commit-under-lease"
    ),
    "H18-forget": Gap("replies from a member that has left are remembered", "replace", None),
    "H19": Gap("the role changes before the word is cleared", "core", "commit-under-lease"),
    "H20": Gap("a late extension does not compare the word's generation", "late", "commit-under-lease"),
    "H21": Gap("the applied index is loaded before the word", "reader", "stale-read"),
    "H36": Gap("a grant is longer than what is left of the lease", "grants-aside", "grant-behind"),
    "H37": Gap("promises are released while a grant is valid", "grants-aside", "grant-behind"),
    "H38": Gap("a holder reads what it has applied, although it has received more", "grants", "grant-behind"),
    "H39": Gap("a holder accepts a grant for a reading from before its restart", "grants-restart", "grant-behind"),
    "H41-first": Gap(
        "a member gets a grant although it lacks entries that readers have seen", "grants", "grant-behind"
    ),
    "H41-applied": Gap("a member gets a grant although it lacks committed entries", "grants", "grant-behind"),
    "H41-later": Gap("a leader commits entries that a holder has not received", "grants", "grant-behind"),
    "H42-vote": Gap("a grantor votes while its grant is valid", "grants", "grant-behind"),
    "H42-bound": Gap("a grant is given before its bound is durable", "grants-bounds", "grant-behind"),
    "H43": Gap("a holder accepts a grant after reporting that it gave it up", "grants", "grant-behind"),
    "H44": Gap("a holder is removed, and its grant is forgotten", "grants-removal", "grant-behind"),
    "H73-learner": Gap("a reply counts although its request addressed a learner", "lost-disk", "commit-under-lease"),
    "H73-blank": Gap("an empty process answers a request that addresses a voter", "lost-disk", "commit-under-lease"),
    "H76": Gap(
        "the exception to H17-campaign overlooks a second, uncommitted change", "removals", "commit-under-lease"
    ),
}

NOT_EXPRESSED: dict[str, str] = {
    "H09": "No rule can prevent it. Its effect is the same as the missed tick in H06.",
    "H10 by measurement": "Comparing clock rates takes 5 s, or many leases. The model has only the factor (1-r)/(1+r).",
    "H22, H23": "ReadIndex rounds do not involve a lease.",
    "H24": "For leases, a stored commit index matters only in H17-durable.",
    "H25": "The model has only one group.",
    "H26, H29": "These concern liveness. Their lease withdrawal is modelled as a step-down that releases promises.",
    "H27": "The model has no pre-vote, and every reply answers a stamped message from the same term.",
    "H28": "The model never has two processes with the same identity. H04-wiped covers an emptied directory.",
    "H30": "Caching a lease check is equivalent to H11.",
    "H31": "A copy of the lease word that is never withdrawn is equivalent to H03-word.",
    "H32, H34": "Founding a group has its own model, `tests.model.founding`.",
    "H33": "It involves two groups that never meet, and the model has one.",
    "H35": (
        "An acknowledgement that no member remembers cannot be detected. The simulator covers the case where one does."
    ),
    "H40, H46": "These concern liveness: how long and how often commits wait for a grant holder.",
    "H45": "The model receives and stores an entry in one step, and never rolls back a state machine.",
    "H47": "The model has no keys or TTLs.",
    "H48": "This is H09 for a grant holder, so no rule can prevent it.",
    "H65": "A follower read that skips the quorum round does not involve a lease. The simulator covers it.",
    "H66": "The model of founding has a member that is added later, and loses its disk.",
    "H67": "It needs five members and a demotion. The simulator has a scenario for it.",
    "H68, H69, H72": "The model of founding has unsynced writes. Its rules are `own-vote`, `durable-log` and `nonce`.",
    "H70": "Neither model has an election timer. The simulator's scenario H70 covers it.",
    "H71": "It needs a restored copy of a directory (H35), which neither model has. The scenario H71 covers it.",
    "H74": (
        "This concerns liveness, and lag that is measured in time. The lease model promotes any learner, even one that "
        "has lost its disk, so leases do not depend on the rule. The scenario H74 covers it."
    ),
    "H75": (
        "This concerns liveness, which only the model of founding checks. There, a promotion takes effect as soon as "
        "it is stored. The scenario H75 covers it."
    ),
    "H77": "Neither model has pre-votes. The scenario H77 covers it.",
    "H78": "This concerns liveness, and the model of founding removes no member. The scenario H78 covers it.",
}


def explore(
    world: World,
    gaps: Iterable[str] = (),
    *,
    judged: Iterable[str] | None = None,
    symmetry: bool = True,
    most_states: int | None = None,
    progress: Callable[[Search], None] | None = None,
) -> Result:
    """Search all states of `world` with the guards in `gaps` disabled, and stop at the first violation.

    `judged` names the invariants to check, by default all of `INVARIANTS`. If `symmetry` is true, states that differ
    only in the members' names are treated as the same state. If the search is cut short by `most_states`, the result is
    inconclusive and its `exhausted` is false.
    """
    gaps = tuple(gaps)
    bounds: dict[str, object] = dataclasses.asdict(world)
    del bounds["idea"]
    search = Search(bounds, gaps, judged, symmetry)
    begun = time.process_time()
    more = True
    while more and (most_states is None or search.states < most_states):
        more = search.advance(20_000)
        if progress is not None:
            progress(search)
    return Result(
        world=world,
        gaps=gaps,
        violation=search.violation,
        exhausted=not more and search.violation is None,
        states=search.states,
        leased_states=search.leased_states,
        transitions=search.transitions,
        depth=search.depth,
        cpu_seconds=time.process_time() - begun,
        collision_probability=search.collision_probability,
        trace=search.trace(),
    )


# ---------------------------------------------------------------------------------------------------------- the command


class _Progress:
    """Prints the progress of a search on standard error."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.live = sys.stderr.isatty()
        self.begun = time.perf_counter()
        self.next_line = 0.2 if self.live else 10.0

    def __call__(self, search: Search) -> None:
        seconds = time.perf_counter() - self.begun
        if seconds >= self.next_line:
            self.next_line = seconds + (0.2 if self.live else 10.0)
            line = f"{self.name}: depth {search.depth}, {search.states} states, {search.states / seconds:.0f}/s"
            print(line, end="\r" if self.live else "\n", file=sys.stderr, flush=True)


def _with_overrides(world: World, changes: list[str]) -> World:
    """Return a copy of `world` with `--set` options, such as `restarts=2`, applied."""
    kinds = {field.name: field.type for field in dataclasses.fields(World) if field.name != "idea"}
    values: dict[str, object] = {}
    for change in changes:
        name, _, value = change.partition("=")
        if name not in kinds:
            raise SystemExit(f"unknown world field: {name}")
        if name == "change_kinds":
            values[name] = tuple(filter(None, value.split(",")))
            if unknown := set(filter(None, value.split(","))) - set(CHANGES):
                raise SystemExit(f"no such change: {', '.join(sorted(unknown))}; choose from {', '.join(CHANGES)}")
        elif not value.isdecimal():
            raise SystemExit(f"{name} must be a number")
        else:
            values[name] = bool(int(value)) if kinds[name] is bool else int(value)
    return dataclasses.replace(world, **values)  # type: ignore[arg-type]


def _format_row(name: str, result: Result, outcome: str) -> str:
    return (
        f"{name:20} {outcome:18} {result.states:>10} states {sum(result.transitions.values()):>11} transitions "
        f"depth {result.depth:>2} {result.cpu_seconds:>7.1f} s CPU"
    )


def _check_with_guards(name: str, world: World, most_states: int | None, trace: bool) -> bool:
    """Search a world with all guards, and print the result. Returns whether all states were visited and are safe."""
    result = explore(world, most_states=most_states, progress=_Progress(name))
    outcome = "all states hold" if result.exhausted else result.violation or "NOT EXHAUSTED"
    print(_format_row(name, result, outcome), flush=True)
    if result.violation is not None:
        print(result.explain())
    elif trace:
        for kind, fired in result.transitions.items():
            if fired:
                print(f"    {kind:12} {fired}")
        print(f"    with a valid lease: {result.leased_states} states")
        print(f"    probability that two states were taken for one: below {result.collision_probability:.1e}")
    return result.exhausted


def _check_without_guard(name: str, world: World, most_states: int | None, trace: bool) -> bool:
    """Search a world without the guard `name`, and print the result. Returns whether the result is the expected one.

    The invariant in `Gap.breaks` must fail. If `Gap.breaks` is None, the search must finish without a violation.
    """
    gap = GAPS[name]
    result = explore(world, [name], most_states=most_states, progress=_Progress(name))
    outcome = result.violation or ("nothing breaks" if result.exhausted else "NOT EXHAUSTED")
    print(_format_row(f"without {name}", result, outcome), flush=True)
    if trace and result.violation is not None:
        print(f"    {gap.hazard}")
        print(result.explain())
    return result.violation == gap.breaks and (result.exhausted or result.violation is not None)


def main(arguments: list[str] | None = None) -> int:
    """Run the command. Returns 1 if a result is not the expected one."""
    worlds = WORLDS | LONG_WORLDS
    parser = argparse.ArgumentParser(prog="python -m tests.model.lease", description=__doc__)
    parser.add_argument("--world", action="append", choices=worlds, help="search only these worlds, with every guard")
    parser.add_argument(
        "--gap", action="append", choices=GAPS, help="search only these gaps, in their own worlds or in --world"
    )
    parser.add_argument("--long", action="store_true", help="search the larger worlds (takes minutes and gigabytes)")
    parser.add_argument("--set", action="append", default=[], metavar="FIELD=NUMBER", help="change the worlds' bounds")
    parser.add_argument("--most-states", type=int, metavar="N", help="stop a search after N states")
    parser.add_argument(
        "--trace", action="store_true", help="print traces of violations, and the coverage of complete searches"
    )
    options = parser.parse_args(arguments)
    as_expected = True
    begun = time.process_time()
    if options.gap is None:
        for name in options.world or (LONG_WORLDS if options.long else WORLDS):
            as_expected &= _check_with_guards(
                name, _with_overrides(worlds[name], options.set), options.most_states, options.trace
            )
    if options.gap is not None or (options.world is None and not options.long):
        for name in options.gap or GAPS:
            for world_name in options.world or [GAPS[name].world]:
                as_expected &= _check_without_guard(
                    name, _with_overrides(worlds[world_name], options.set), options.most_states, options.trace
                )
    print(f"{'as expected' if as_expected else 'NOT AS EXPECTED'}, {time.process_time() - begun:.1f} s CPU in all")
    return 0 if as_expected else 1


if __name__ == "__main__":
    sys.exit(main())
