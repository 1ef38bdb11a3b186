"""`Scenario`: a world in which the lack of one guard shows, and the parts that such worlds are made of."""

from __future__ import annotations

from dataclasses import dataclass

from tenure.sim.profile import Profile, S
from tenure.sim.schedule import Fault
from tenure.sim.simulation import Simulation, SimulationReport

__all__ = ["Scenario", "cut", "first_leads"]

TWO = "two members hold a valid lease"
COMMIT = "an entry of a higher term is committed under a valid lease"
BEHIND = "the lease holder has not applied what was applied elsewhere"
AHEAD = "a message carries a commit index above its sender's applied index"
STALE_READ = "a lease read is served where not everything applied elsewhere is applied"
READ_INDEX = "a read is confirmed at an index below what was applied before it"
LEADERS = "two leaders in one term"
DISAGREE = "members disagree on a committed entry"
LACKS = "a leader lacks a committed entry"
NO_WRITE = "no write ended well for too long"
TIME = "the group's time jumped or stood still"
UNSAFE_LEASE = (TWO, COMMIT, BEHIND)


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """A hazard, and a world in which the lack of its guard shows within `seeds` runs.

    `breaks` names the invariants of which one must fail without the guard; where `history` is true, the clients'
    history alone must then be unexplainable too, and without any `breaks` that is the only symptom. A guard that
    is a setting rather than a piece of code is left out by `without`, the world that lacks the setting. `faults`,
    where given, are played instead of drawn ones.
    """

    hazard: str
    idea: str
    profile: Profile
    breaks: tuple[str, ...] = UNSAFE_LEASE
    history: bool = True
    partners: tuple[str, ...] = ()  # guards switched off together with it
    without: Profile | None = None
    faults: tuple[Fault, ...] | None = None
    operations: int | None = 30_000
    until_ns: int | None = None
    seeds: int = 60

    def play(self, name: str, seed: int, *, guarded: bool, invariants: bool = True) -> SimulationReport:
        """Simulate one run of the scenario, and return its report.

        Args:
            name: the guard that the scenario tests.
            seed: determines the run.
            guarded: whether that guard is switched on.
            invariants: whether the simulator checks its invariants, besides the clients' history.
        """
        profile, off = self.profile, set[str]()
        if not guarded:
            profile = self.without or profile
            off = set(self.partners) if self.without else {name, *self.partners}
        simulation = Simulation(seed, profile, off, invariants=invariants, faults=self.faults)
        return simulation.run(operations=self.operations, until_ns=self.until_ns)


def first_leads(members: int) -> tuple[Fault, ...]:
    """The leader after two seconds hands over to member 1."""
    return tuple(Fault(kind="transfer", at_ns=3 * S, member=member, other=1) for member in range(2, members + 1))


def cut(at_ns: int, member: int, other: int) -> Fault:
    """Cut the link between two members for the rest of the scenario."""
    return Fault(kind="partition", at_ns=at_ns, member=member, other=other, until_ns=9 * S)
