"""`Scenario` and its helpers. A scenario is a simulation that is designed to fail when one guard is disabled."""

from dataclasses import dataclass

from tenure.sim.profile import MS, Profile, S
from tenure.sim.schedule import Fault
from tenure.sim.simulation import Simulation, SimulationReport

__all__ = ["Scenario", "block", "crash_before_sync", "cut", "hand_over_to_first", "separate"]

TWO_LEASE_HOLDERS = "two members hold a valid lease"
COMMIT_UNDER_LEASE = "an entry of a higher term is committed under a valid lease"
HOLDER_BEHIND = "the lease holder has not applied what was applied elsewhere"
COMMIT_INDEX_AHEAD = "a message carries a commit index above its sender's applied index"
STALE_READ = "a lease read is served where not everything applied elsewhere is applied"
STALE_READ_INDEX = "a read is confirmed at an index below what was applied before it"
TWO_LEADERS = "two leaders in one term"
ENTRIES_DISAGREE = "members disagree on a committed entry"
LEADER_LACKS_ENTRY = "a leader lacks a committed entry"
LOST_VOTER_RETURNS = "a voter that lost its disk stores entries under its old id"
SENT_BEFORE_STORED = "a message relies on something that its sender has not stored"
STALE_FRESHNESS = "a member's state is older than the member believes"
WRITES_STALLED = "no write ended well for too long"
GROUP_TIME_ANOMALY = "the group's time jumped or stood still"
VERSION_REPEATED = "a restored store shows a version of its earlier life"
UNSAFE_LEASE = (TWO_LEASE_HOLDERS, COMMIT_UNDER_LEASE, HOLDER_BEHIND)


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """A simulation that demonstrates a hazard by failing when the guard against that hazard is disabled.

    Without the guard, one of the invariants in `breaks` must fail within `seeds` runs. If `history` is true, the client
    history must also be non-linearizable. If `breaks` is empty, only the history check is expected to fail.

    If the guard is a setting rather than code, `without` is the profile to use for unguarded runs. If `faults` is
    given, those faults are injected instead of random ones.
    """

    hazard: str
    idea: str
    profile: Profile
    breaks: tuple[str, ...] = UNSAFE_LEASE
    history: bool = True
    partners: tuple[str, ...] = ()  # other guards that are switched off together with this one
    without: Profile | None = None
    faults: tuple[Fault, ...] | None = None
    operations: int | None = 30_000
    until_ns: int | None = None
    seeds: int = 60

    def play(self, name: str, seed: int, *, guarded: bool, invariants: bool = True) -> SimulationReport:
        """Simulate one run of the scenario, and return its report.

        Args:
            name: the guard that the scenario tests.
            seed: the random seed.
            guarded: whether that guard is switched on.
            invariants: whether to check invariants as well as the clients' history.
        """
        profile, off = self.profile, set[str]()
        if not guarded:
            profile = self.without or profile
            off = set(self.partners) if self.without else {name, *self.partners}
        simulation = Simulation(seed, profile, off, invariants=invariants, faults=self.faults)
        return simulation.run(operations=self.operations, until_ns=self.until_ns)


def hand_over_to_first(members: int) -> tuple[Fault, ...]:
    """Return faults that make the current leader hand over to member 1, two seconds into the run."""
    return tuple(Fault(kind="transfer", at_ns=3 * S, member=member, other=1) for member in range(2, members + 1))


def cut(at_ns: int, member: int, other: int) -> Fault:
    """Cut the link between two members for the rest of the scenario."""
    return Fault(kind="partition", at_ns=at_ns, member=member, other=other, until_ns=9 * S)


def separate(group: tuple[int, ...], others: tuple[int, ...], from_ms: int, until_ms: int) -> list[Fault]:
    """Return faults that cut all links between two sets of members for a while."""
    return [
        Fault(kind="partition", at_ns=from_ms * MS, member=member, other=other, until_ns=until_ms * MS)
        for member in group
        for other in others
    ]


def block(sender: int, receiver: int, from_ns: int, until_ns: int) -> Fault:
    """Return a fault that drops the messages of one direction. A `receiver` of 0 means all members."""
    return Fault(kind="partition", at_ns=from_ns, member=sender, other=receiver, direction="out", until_ns=until_ns)


def crash_before_sync(member: int, stall_ns: int, crash_ns: int) -> tuple[Fault, Fault]:
    """Return faults that make a member lose all that it writes from `stall_ns` until its crash. It restarts at once."""
    return (
        Fault(kind="disk_stall", at_ns=stall_ns, member=member, until_ns=crash_ns + 1),
        Fault(kind="crash", at_ns=crash_ns, member=member, until_ns=crash_ns + 10 * MS),
    )
