"""Tests the liveness check, which pauses fault injection when progress stops, to detect deadlocks."""

import dataclasses
import math

import pytest

from tenure.sim.profile import MS, PROFILES, S, random_profile
from tenure.sim.schedule import Fault
from tenure.sim.shrinking import shrink, signature
from tenure.sim.simulation import InvariantViolation, Simulation

NO_PROGRESS = "no operation ended well for too long"
TOO_HARSH = 100  # with this seed, crashes and slow disks prevent almost every election
DEADLOCKED = 108  # with this seed, two of three disks stall before any restart


def test_faults_pause_until_an_operation_succeeds() -> None:
    report = Simulation(TOO_HARSH, random_profile(TOO_HARSH)).run(operations=5_000)
    assert report.ok, report.explain()
    assert report.counters["calms"] > 0
    assert report.counters["crashes"] > 30, "a calm ends with the first success: harm goes on"


def test_no_operation_succeeds_if_faults_never_pause() -> None:
    """The liveness timeout is checked only while faults are paused."""
    harsh = dataclasses.replace(random_profile(TOO_HARSH), calm_after_ns=0)
    simulation = Simulation(TOO_HARSH, harsh)
    before = simulation.run(until_ns=20 * S).counters["ok"]
    after = simulation.run(until_ns=130 * S)
    assert after.ok
    assert after.counters["ok"] == before


@pytest.mark.parametrize("planted", [True, False])
def test_injected_deadlock_violates_only_liveness(planted: bool) -> None:
    off = {"lost-wakeup"} if planted else set()
    report = Simulation(DEADLOCKED, random_profile(DEADLOCKED), off).run(operations=5_000)
    found = [one.what for one in report.violations if isinstance(one, InvariantViolation)]
    assert found == ([NO_PROGRESS] if planted else [])
    assert report.counters["operations"] < 5_000 or not planted


@pytest.mark.parametrize(("down_ms", "found"), [(1_000_000, True), (40_000, False)])
def test_majority_outage_violates_liveness_only_if_it_persists(down_ms: int, found: bool) -> None:
    """With scripted faults, the same timeout applies, starting at the last fault."""
    faults = [
        Fault(kind="crash", at_ns=5 * S, member=member, until_ns=5 * S + down_ms * MS, value=1) for member in (1, 2)
    ]
    report = Simulation(1, PROFILES["calm"], faults=faults).run(until_ns=80 * S)
    assert [str(one).partition(": ")[2].partition(" (")[0] for one in report.violations] == [NO_PROGRESS] * found


@pytest.mark.long
@pytest.mark.system
def test_deadlock_schedule_can_be_shrunk() -> None:
    """There are three members and three spares. Shrinking must leave no reference to a removed member."""
    report = Simulation(DEADLOCKED, random_profile(DEADLOCKED), {"lost-wakeup"}, record=True).run(operations=5_000)
    whole = report.schedule
    small = shrink(whole, max_runs=400, max_seconds=math.inf)
    assert signature(Simulation.replay(small).run()) == NO_PROGRESS
    assert not signature(Simulation.replay(dataclasses.replace(small, guards_off=())).run())
    assert small.size < whole.size / 3
