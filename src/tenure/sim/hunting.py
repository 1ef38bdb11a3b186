"""Runs seeds until one fails, then records that run, shrinks it and renders it as a scenario.

failure = hunt(range(1, 100), PROFILES["swarm"], operations=2_000, workload=workload)
assert failure is None, failure.scenario()
"""

from dataclasses import dataclass
lazy from collections.abc import Iterable

from tenure.sim.shrinking import shrink
from tenure.sim.simulation import Simulation, SimulationReport
from tenure.sim.text import outcome, render
lazy from tenure.sim.machines import Workload
lazy from tenure.sim.profile import Profile
lazy from tenure.sim.schedule import Schedule

__all__ = ["Failure", "hunt", "record_and_shrink"]


@dataclass(frozen=True)
class Failure:
    """A failure found by `hunt`.

    `report` describes the original run, and `schedule` is a minimized run that fails in the same way.
    """

    seed: int
    report: SimulationReport
    schedule: Schedule
    # The size of the schedule before shrinking.
    decisions: int

    def scenario(self, *, about: Iterable[str] = (), workload: str = "") -> str:
        """Format the failure as a scenario file, which can be saved as a regression test.

        Args:
            about: extra lines for the scenario's opening comment.
            workload: the import path of your workload, as "module:name".
        """
        result = outcome(Simulation.replay(self.schedule).run())
        head = f"seed {self.seed}, shrunk from {self.decisions} decisions to {self.schedule.size}; {result}"
        return render(self.schedule, about=[head, *about], expected=result, workload=workload)


def record_and_shrink(report: SimulationReport, operations: int, *, max_seconds: float = 20.0) -> Failure:
    """Rerun a failed seed with recording enabled, and shrink the recording. Raises ValueError if the rerun passes."""
    schedule = report.schedule
    simulation = Simulation(
        report.seed,
        schedule.profile,
        schedule.guards_off,
        invariants=schedule.invariants,
        record=True,
        workload=schedule.workload,
    )
    rerun = simulation.run(operations=operations)
    recorded = rerun.schedule
    return Failure(report.seed, report, shrink(recorded, max_seconds=max_seconds), recorded.size)


def hunt(
    seeds: Iterable[int],
    profile: Profile,
    *,
    operations: int,
    guards_off: Iterable[str] = (),
    invariants: bool = True,
    workload: Workload | None = None,
    max_seconds: float = 20.0,
) -> Failure | None:
    """Simulate one run for each seed until a run fails, and shrink that run.

    Args:
        seeds: the seeds to try, in order.
        profile: describes the group, the clients and the faults to simulate.
        operations: the number of client operations in each run.
        guards_off: the names of safety mechanisms to switch off.
        invariants: whether to check invariants as well as the clients' history.
        workload: your own state machine and requests, or None for the built-in ones.
        max_seconds: the time limit for shrinking.

    Returns:
        The first `Failure`, or None if all runs pass.
    """
    off = tuple(guards_off)
    for seed in seeds:
        report = Simulation(seed, profile, off, invariants=invariants, workload=workload).run(operations=operations)
        if report.violations:
            return record_and_shrink(report, operations, max_seconds=max_seconds)
    return None
