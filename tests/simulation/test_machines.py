"""Simulates user-defined state machines: correct ones pass, and buggy ones are detected."""

import dataclasses
import hashlib
import math
import random
from collections import deque
from pathlib import Path

import pytest
from tests.conformance.datadriven import run_file
from tests.simulation import queue_machine as queues

from tenure.sim import PROFILES, SCENARIOS, MachineViolation, Read, Simulation, Workload, Write, hunt
from tenure.sim.machines import canonical_state


def what(report) -> list[str]:
    return [found.what for found in report.violations if isinstance(found, MachineViolation)]


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("profile", ["calm", "swarm", "crashes", "snapshots", "membership"])
@pytest.mark.parametrize(
    "workload",
    [queues.GOOD, queues.SNAPSHOTTED, queues.VALUES, queues.BOUNDED],
    ids=["log", "snapshot", "values", "refusing"],
)
def test_a_correct_machine_passes(profile: str, workload: Workload) -> None:
    total = dict.fromkeys(("lease_reads", "snapshots", "snapshots_installed", "restarts"), 0)
    for seed in range(1, 4):
        report = Simulation(seed, PROFILES[profile], workload=workload).run(operations=1_500)
        assert report.ok, report.explain()
        assert report.counters["operations"] == 1_500
        total = {name: count + report.counters[name] for name, count in total.items()}
    assert total["lease_reads"] > 100
    if profile == "snapshots":
        takes = workload in (queues.SNAPSHOTTED, queues.BOUNDED)
        assert (total["snapshots"] > 20) is takes, "a machine that cannot be dumped keeps its log"
        assert total["restarts"] > 0


@pytest.mark.long(keep=1)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize(
    ("machine", "profile", "found"),
    [
        (queues.Batched, "swarm", "two members answer one command differently"),
        (queues.Hidden, "swarm", "two members hold different states"),
        (queues.Forgetful, "snapshots", "a restored snapshot is another state"),
        (queues.Raising, "calm", "the state machine raised an exception"),
        (queues.Short, "calm", "the state machine raised an exception"),
        (queues.Odd, "calm", "the history is not linearizable"),
    ],
)
def test_buggy_machine_is_detected_and_its_schedule_shrunk(machine: type, profile: str, found: str) -> None:
    failure = hunt(range(1, 6), PROFILES[profile], operations=1_500, workload=queues.of(machine), max_seconds=math.inf)
    assert failure is not None
    assert what(failure.report) == [found]
    assert failure.schedule.size < 70
    assert failure.schedule.size < failure.decisions / 3
    again = Simulation.replay(failure.schedule).run()
    assert what(again) == [found]
    good = dataclasses.replace(failure.schedule, workload=queues.SNAPSHOTTED)
    assert Simulation.replay(good).run().ok


def test_same_seed_gives_identical_run() -> None:
    one, other = (Simulation(5, PROFILES["swarm"], workload=queues.GOOD).run(operations=1_000) for _ in range(2))
    assert one.fingerprint == other.fingerprint
    assert one.history == other.history
    another = Simulation(6, PROFILES["swarm"], workload=queues.GOOD).run(operations=1_000)
    assert another.fingerprint != one.fingerprint


@pytest.mark.long
@pytest.mark.system
def test_user_model_detects_a_stale_read() -> None:
    """Runs with a lease guard and the invariant checks disabled."""
    profile = SCENARIOS["H20"].profile
    options = {"operations": 3_000, "invariants": False, "workload": queues.VALUES, "max_seconds": 5}
    failure = hunt(range(1, 30), profile, guards_off={"H20"}, **options)
    assert failure is not None
    assert what(failure.report) == ["the history is not linearizable"]
    with_guard = dataclasses.replace(failure.schedule, guards_off=())
    assert Simulation.replay(with_guard).run().ok


def test_scenario_can_specify_a_workload(tmp_path: Path) -> None:
    failure = hunt([1], PROFILES["swarm"], operations=1_500, workload=queues.BATCHED, max_seconds=5)
    assert failure is not None
    path = tmp_path / "batched.txt"
    path.write_text(failure.scenario(workload="tests.simulation.queue_machine:BATCHED"))
    assert run_file(path).result == "FAIL"
    path.write_text(failure.scenario(workload="tests.simulation.queue_machine:GOOD"))
    outcome = run_file(path)
    assert (outcome.result, outcome.reason) == ("PASS", "")


def test_refusal_not_allowed_by_the_model_is_detected() -> None:
    moody = dataclasses.replace(queues.BOUNDED, machine=queues.Moody)
    report = Simulation(1, PROFILES["calm"], workload=moody).run(operations=1_000)
    assert what(report) == ["the history is not linearizable"]
    assert "not now" in report.explain()


def test_custom_state_hash_is_used() -> None:
    class Counted(queues.Hidden):
        def state_hash(self) -> bytes:
            return hashlib.sha256(b",".join(self.jobs)).digest()

    assert Simulation(1, PROFILES["swarm"], workload=queues.of(Counted)).run(operations=1_000).ok


def test_workload_errors_propagate() -> None:
    def broken(luck: random.Random, number: int) -> Write:
        raise LookupError("no more requests")

    with pytest.raises(LookupError, match="no more requests"):
        Simulation(1, PROFILES["calm"], workload=Workload(machine=queues.Queue, requests=broken)).run(operations=10)

    class Blind:
        def apply(self, batch):
            return [None] * len(batch)

    blind = Workload(machine=Blind, requests=lambda luck, number: Read(b"?"))
    with pytest.raises(TypeError, match="no query method"):
        Simulation(1, PROFILES["calm"], workload=blind).run(operations=10)


def test_state_comparison_ignores_dict_and_set_order() -> None:
    assert canonical_state({1: {3, 2}, "a": deque([b"x"])}) == canonical_state({"a": deque([b"x"]), 1: {2, 3}})
    assert canonical_state([1, 2]) != canonical_state([2, 1])
    assert canonical_state([1]) != canonical_state((1,))
    with pytest.raises(TypeError, match="state_hash"):
        canonical_state(object())
    circle: list[object] = []
    circle.append(circle)
    with pytest.raises(TypeError, match="cyclic"):
        canonical_state(circle)
