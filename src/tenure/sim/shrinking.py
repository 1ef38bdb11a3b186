"""Shrinks a failing run to a shorter one with fewer faults, calls, members and sources of randomness.

    report = Simulation(7, profile, {"H12"}, record=True).run(operations=30_000)
    small = shrink(report.schedule)
    print(small.describe())

The method is delta debugging (Zeller and Hildebrandt, 2002) over the recorded schedule: omit a part, replay the rest,
and keep the smaller schedule if it still fails in the same way. That means breaking the same invariant, exceeding the
same liveness limit, or again producing a non-linearizable history. The lease safety invariants all count as one.

If the original run only fails because guards are off, each smaller schedule must also pass with the guards on. If the
run fails a liveness check even with the guards on, client calls are not removed, since a run without calls would fail
that check trivially. Every candidate is replayed, so the result is guaranteed to fail.
"""

import contextlib
import dataclasses
import itertools
import time
from dataclasses import dataclass, field
lazy from collections.abc import Callable, Iterator, Sequence

from tenure.sim.machines import NOT_LINEARIZABLE, UNDECIDED
from tenure.sim.profile import MS, US, Profile
from tenure.sim.schedule import START_NS, Call, Fate, Fault, Schedule
from tenure.sim.simulation import Simulation, SimulationReport, StaleHistory

__all__ = ["Shrinking", "minimize", "shrink", "signature"]


LEASE_SAFETY = "a lease was unsafe"
_LEASE_VIOLATIONS = (
    "two members hold a valid lease",
    "an entry of a higher term is committed under a valid lease",
    "the lease holder has not applied what was applied elsewhere",
    "a message carries a commit index above its sender's applied index",
)
_LIVENESS_VIOLATIONS = ("no operation ended well for too long", "no write ended well for too long")

# Sources of randomness to remove, most valuable first. Each removal is kept if the run still fails.
_SIMPLIFICATIONS: tuple[dict[str, int], ...] = (
    {"pass_max_ns": 0},
    {"apply_max_ns": 0, "apply_min_ns": 0},
    {"snapshot_every": 0},
    {"retry_percent": 0},
    {"request_hold_ppm": 0},
    {"reply_drop_ppm": 0},
    {"read_stall_ppm": 0},
    {"clock_rate_max_ppm": 0},
    {"client_delay_max_ns": 0},
    {"delay_min_ns": 1 * MS, "delay_max_ns": 1 * MS},
    {"sync_min_ns": 100 * US, "sync_max_ns": 100 * US},
)


def signature(report: SimulationReport) -> str:
    """Return the kind of failure that a shrunk run must reproduce, or "" if the run passed."""
    for violation in report.violations:
        if isinstance(violation, StaleHistory):
            return NOT_LINEARIZABLE
        return LEASE_SAFETY if violation.what in _LEASE_VIOLATIONS else violation.what
    return ""


def minimize[T](parts: Sequence[T], fails: Callable[[list[T]], bool]) -> list[T]:
    """Use delta debugging to find a minimal sublist for which `fails` is true. `fails(parts)` must be true."""
    kept = list(parts)
    if kept and fails([]):
        return []
    size = len(kept) // 2
    while size >= 1:
        start = 0
        while start < len(kept):
            rest = kept[:start] + kept[start + size :]
            if len(rest) < len(kept) and rest and fails(rest):
                kept = rest
            else:
                start += size
        size //= 2
    return kept


class Exhausted(Exception):
    """The search reached its run limit or time limit. The result is the smallest schedule found so far."""


@dataclass
class Shrinking:
    """The state of the shrinker.

    `smallest` is the best schedule so far, `wanted` is the failure to reproduce, and `runs` counts the attempts.
    """

    smallest: Schedule
    wanted: str
    max_runs: int
    deadline: float
    runs: int = 0
    guarded: bool = False  # whether the original passes with all guards on; if so, smaller schedules must too
    on_progress: Callable[[Shrinking], None] | None = field(default=None, repr=False)

    @property
    def exhausted(self) -> bool:
        """Whether the run limit or time limit has been reached."""
        return self.runs >= self.max_runs or time.monotonic() > self.deadline

    def attempt(self, schedule: Schedule) -> bool:
        """Replay `schedule`. If the failure recurs, keep the schedule up to that point as `smallest`."""
        if self.exhausted:
            raise Exhausted
        self.runs += 1
        if has_unknown_member(schedule):
            return False
        report = Simulation.replay(schedule).run()
        failure = signature(report)
        if failure != self.wanted:
            if self.wanted != UNDECIDED or failure != NOT_LINEARIZABLE:
                return False
            self.wanted = failure  # the history is now small enough for the checker to reach a verdict
        if self.guarded and signature(Simulation.replay(dataclasses.replace(schedule, guards_off=())).run()):
            return False
        self.smallest = truncate_at_failure(schedule, report)
        if self.on_progress is not None:
            self.on_progress(self)
        return True

    def remove_unneeded_events(self) -> None:
        """Remove the calls, faults and message faults that are not needed to reproduce the failure."""
        for name in ("calls", "faults", "fates"):
            if name == "calls" and self.wanted in _LIVENESS_VIOLATIONS and not self.guarded:
                continue

            def fails(parts: list[Fault | Call | Fate], name: str = name) -> bool:
                return self.attempt(dataclasses.replace(self.smallest, **{name: tuple(parts)}))  # type: ignore[arg-type]

            # Read from `self.smallest` each time, since earlier attempts may have truncated the schedule.
            minimize(getattr(self.smallest, name), fails)

    def reset_profile_fields(self) -> None:
        """Reset profile fields to their defaults as long as the run still fails.

        The first attempt resets all fields that have no effect on a replay. The others are then tried one by one.
        """
        usual = Profile()
        differ = [
            field.name
            for field in dataclasses.fields(Profile)
            if field.name != "members" and getattr(self.smallest.profile, field.name) != getattr(usual, field.name)
        ]
        drawn = [
            name for name in differ if name.endswith(("_every_ns", "_percent", "_ppm")) and name != "clock_rate_max_ppm"
        ]
        for names in ([drawn] if drawn else []) + [[name] for name in differ]:
            profile = dataclasses.replace(self.smallest.profile, **{name: getattr(usual, name) for name in names})
            if profile != self.smallest.profile:
                self.attempt(dataclasses.replace(self.smallest, profile=profile))

    def simplify(self) -> None:
        """Remove sources of randomness."""
        for changes in _SIMPLIFICATIONS:
            if any(getattr(self.smallest.profile, name) != value for name, value in changes.items()):
                profile = dataclasses.replace(self.smallest.profile, **changes)  # type: ignore[arg-type]
                self.attempt(dataclasses.replace(self.smallest, profile=profile))

    def remove_members(self) -> None:
        """Try removing each member in turn."""
        member = self.smallest.profile.members
        while member >= 1 and self.smallest.profile.members > 1:
            self.attempt(without_member(self.smallest, member))
            member -= 1

    def simplify_faults(self) -> None:
        """Simplify crashes: no unsynced data survives, and the machine is not rebooted."""
        for number in range(len(self.smallest.faults)):
            for changes in ({"value": 0}, {"reading_ns": 0, "rate_ppm": 0}):
                faults = self.smallest.faults
                if number >= len(faults) or faults[number].kind != "crash":
                    break
                plain = dataclasses.replace(faults[number], **changes)  # type: ignore[arg-type]
                if plain != faults[number]:
                    changed = (*faults[:number], plain, *faults[number + 1 :])
                    self.attempt(dataclasses.replace(self.smallest, faults=changed))

    def shorten(self) -> None:
        """Shorten the time between decisions, and the duration of faults."""
        for at, after in gaps(self.smallest):
            for share in (1, 2):
                spared = (after - at) // share
                if spared >= 1 * MS and self.attempt(shift_earlier(self.smallest, at, spared)):
                    break
        for number, fault in enumerate(self.smallest.faults):
            lasts = fault.until_ns - fault.at_ns
            while fault.until_ns and lasts > 2 * MS:
                lasts //= 2
                shorter = dataclasses.replace(fault, until_ns=fault.at_ns + lasts)
                faults = self.smallest.faults
                if number >= len(faults) or not self.attempt(
                    dataclasses.replace(self.smallest, faults=(*faults[:number], shorter, *faults[number + 1 :]))
                ):
                    break
                fault = shorter


def has_unknown_member(schedule: Schedule) -> bool:
    """Whether the schedule mentions a member that no longer exists."""
    count = schedule.profile.members + schedule.profile.spares
    named = [max(fault.member, fault.other) for fault in schedule.faults]
    named += [call.target for call in schedule.calls]
    named += [max(message_fault.from_, message_fault.to) for message_fault in schedule.fates]
    return max(named, default=0) > count


def truncate_at_failure(schedule: Schedule, report: SimulationReport) -> Schedule:
    """Drop everything after the failure."""
    end_ns = report.simulated_ns
    if signature(report) in (UNDECIDED, NOT_LINEARIZABLE):
        return dataclasses.replace(schedule, end_ns=max(schedule.end_ns, end_ns))
    return dataclasses.replace(
        schedule,
        end_ns=end_ns,
        faults=tuple(fault for fault in schedule.faults if fault.at_ns <= end_ns),
        calls=tuple(call for call in schedule.calls if call.at_ns <= end_ns),
        fates=tuple(message_fault for message_fault in schedule.fates if message_fault.at_ns <= end_ns),
    )


def without_member(schedule: Schedule, gone: int) -> Schedule:
    """Remove a member and renumber the later ones."""

    def number(member: int) -> int:
        return member - (member > gone)

    return dataclasses.replace(
        schedule,
        profile=dataclasses.replace(schedule.profile, members=schedule.profile.members - 1),
        faults=tuple(
            dataclasses.replace(fault, member=number(fault.member), other=number(fault.other))
            for fault in schedule.faults
            if gone not in (fault.member, fault.other)
        ),
        calls=tuple(
            dataclasses.replace(call, target=number(call.target)) for call in schedule.calls if call.target != gone
        ),
        fates=tuple(
            dataclasses.replace(message_fault, from_=number(message_fault.from_), to=number(message_fault.to))
            for message_fault in schedule.fates
            if gone not in (message_fault.from_, message_fault.to)
        ),
    )


def gaps(schedule: Schedule) -> Iterator[tuple[int, int]]:
    """Yield the longest intervals without a decision, longest first."""
    decided = {fault.at_ns for fault in schedule.faults} | {call.at_ns for call in schedule.calls}
    times = sorted(decided | {message_fault.at_ns for message_fault in schedule.fates} | {START_NS, schedule.end_ns})
    intervals = [(before, after) for before, after in itertools.pairwise(times) if after - before >= 1 * MS]
    intervals.sort(key=lambda gap: gap[0] - gap[1])
    yield from intervals[:40]


def shift_earlier(schedule: Schedule, after_ns: int, by_ns: int) -> Schedule:
    """Move all decisions after `after_ns` earlier by `by_ns`."""

    def moved(instant: int) -> int:
        return max(after_ns, instant - by_ns) if instant > after_ns else instant

    return dataclasses.replace(
        schedule,
        faults=tuple(
            dataclasses.replace(
                fault, at_ns=moved(fault.at_ns), from_ns=moved(fault.from_ns), until_ns=moved(fault.until_ns)
            )
            for fault in schedule.faults
        ),
        calls=tuple(
            dataclasses.replace(call, at_ns=moved(call.at_ns), deadline_ns=moved(call.deadline_ns))
            for call in schedule.calls
        ),
        fates=tuple(
            dataclasses.replace(message_fault, at_ns=moved(message_fault.at_ns)) for message_fault in schedule.fates
        ),
    )


def shrink(
    schedule: Schedule,
    *,
    max_runs: int = 3_000,
    max_seconds: float = 60.0,
    on_progress: Callable[[Shrinking], None] | None = None,
) -> Schedule:
    """Return the smallest schedule found that fails in the same way as the given one.

    Args:
        schedule: a recorded run that fails.
        max_runs: the maximum number of candidate schedules to try.
        max_seconds: the maximum time to spend searching.
        on_progress: called with the search state whenever a smaller schedule is found.

    Raises:
        ValueError: the schedule does not fail.
    """
    report = Simulation.replay(schedule).run()
    wanted = signature(report)
    if not wanted:
        raise ValueError("a schedule that does not fail cannot be shrunk")
    search = Shrinking(
        truncate_at_failure(schedule, report), wanted, max_runs, time.monotonic() + max_seconds, on_progress=on_progress
    )
    if schedule.guards_off:
        search.guarded = not signature(Simulation.replay(dataclasses.replace(schedule, guards_off=())).run())
    before = None
    with contextlib.suppress(Exhausted):
        while schedule_size(search.smallest) != before:
            before = schedule_size(search.smallest)
            search.simplify()
            search.remove_unneeded_events()
            search.remove_members()
            search.shorten()
        search.simplify_faults()
        search.reset_profile_fields()
    return search.smallest


def schedule_size(schedule: Schedule) -> tuple[int, int, int, Profile]:
    """Return the size that each round of shrinking tries to reduce."""
    return schedule.size, schedule.profile.members, schedule.end_ns // MS, schedule.profile
