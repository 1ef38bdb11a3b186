"""Simulates the real store and evaluator: the leader evaluates commands, and followers apply the effects.

Every write is an atomic write over strings, hashes, lists, sets, sorted sets and streams; every read reads several
of them. Members' states are compared at every index, and their snapshots byte by byte.
"""

import dataclasses

import pytest

from tenure.sim import PROFILES, Simulation
from tenure.sim.profile import MS, S, random_profile
from tenure.sim.scenarios import SCENARIOS


@pytest.mark.system(keep=2)
@pytest.mark.parametrize(
    "name", ["swarm", "swarm5", "crashes", "retries", "snapshots", "handover", "membership", "single"]
)
def test_store_invariants_hold_in_each_profile(name: str) -> None:
    for seed in range(1, 5):
        report = Simulation(seed, dataclasses.replace(PROFILES[name], store=True)).run(operations=2_000)
        assert report.ok, report.explain()
        assert report.counters["ok"] > 300


@pytest.mark.parametrize("seed", range(1, 25))
def test_store_invariants_hold_in_random_profiles(seed: int) -> None:
    report = Simulation(seed, dataclasses.replace(random_profile(seed), store=True)).run(operations=1_000)
    assert report.ok, report.explain()


def test_same_seed_gives_identical_run() -> None:
    profile = dataclasses.replace(PROFILES["swarm"], store=True)
    one, other = (Simulation(7, profile).run(operations=2_000) for _ in range(2))
    assert one.fingerprint == other.fingerprint
    assert one.history == other.history


@pytest.mark.long
@pytest.mark.system
def test_members_agree_on_key_expiry_over_a_simulated_day() -> None:
    """Requests are infrequent, TTLs are up to a minute, and the members' clocks differ."""
    idle = dataclasses.replace(
        PROFILES["calm"],
        store=True,
        clients=3,
        readers=1,
        tick_ns=100 * MS,
        think_max_ns=60 * S,
        writer_think_max_ns=20 * S,
        client_timeout_ns=20 * S,
        crash_every_ns=3600 * S,
        down_max_ns=60 * S,
        liveness_ns=3600 * S,
    )
    simulation = Simulation(1, idle)
    alive = []
    for hours in (6, 12, 18, 24):
        report = simulation.run(until_ns=hours * 3600 * S)
        assert report.ok, report.explain()
        alive.append(max(report.passing_keys))
    assert report.simulated_ns >= 24 * 3600 * S
    assert sum(one.op == "set" and one.status == "ok" for one in report.history) > 2_000
    assert 0 < max(alive) < 30, "of all of them, those of the last minute"


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("name", ["swarm", "retries", "snapshots", "membership"])
def test_watches_locks_and_bank_transfers_stay_consistent(name: str) -> None:
    profile = dataclasses.replace(PROFILES[name], store=True, observers=True)
    reports = [Simulation(seed, profile).run(operations=3_000) for seed in range(1, 16)]
    for report in reports:
        assert report.ok, report.explain()
    assert sum(report.counters["locks"] for report in reports) > 200
    assert sum(report.counters["watched"] for report in reports) > 5_000
    assert sum(report.counters["moved"] for report in reports) > 200


@pytest.mark.system
def test_checker_detects_double_lock_holders_and_wrong_balances() -> None:
    """Both occur if a new leader evaluates requests before applying the entries of earlier terms."""
    profile = dataclasses.replace(SCENARIOS["S01"].profile, observers=True)
    wanted = {"a lock had two holders, or its token did not rise", "money came out of nothing, or went there"}
    for seed in range(1, 200):
        report = Simulation(seed, profile, {"S01"}).run(operations=3_000)
        wanted = wanted if report.ok else {one for one in wanted if one not in report.explain()}
        if not wanted:
            return
    raise AssertionError(f"not found: {wanted}")
