"""Truncates logs, one member at a time. The damage mark must prevent the loss of acknowledged writes."""

import dataclasses

from tenure.sim.profile import MS, PROFILES, S
from tenure.sim.scenario import LEADER_LACKS_ENTRY, cut, hand_over_to_first
from tenure.sim.schedule import Fault
from tenure.sim.simulation import InvariantViolation, Simulation, StaleHistory

SEEDS = range(1, 21)
# Member 3 lags, member 2 loses the leader's last entries, and the leader is partitioned away.
WORST_ORDER = (
    *hand_over_to_first(3),
    cut(4900 * MS, 1, 3),
    cut(5 * S, 1, 2),
    Fault(kind="damage", at_ns=5 * S, member=2, value=30, until_ns=5010 * MS),
)


def play_worst_order(seed, off=(), *, invariants=True):
    profile = dataclasses.replace(PROFILES["calm"], founding=True, epoch_operations=100_000, epoch_unknown=0)
    return Simulation(seed, profile, off, invariants=invariants, faults=WORST_ORDER).run(
        operations=None, until_ns=12 * S
    )


def test_random_log_damage_loses_no_writes_and_stops_no_follower():
    changes = 0
    for seed in SEEDS:
        report = Simulation(seed, PROFILES["damage"]).run(operations=4_000)
        assert report.ok, report.explain()
        changes += report.counters["changes"]
    assert changes > 2 * len(SEEDS), "too few damaged members were replaced"


def test_random_log_damage_loses_entries_without_the_damage_mark():
    reports = (Simulation(seed, PROFILES["damage"], {"no-mark"}).run(operations=4_000) for seed in SEEDS)
    found = (one for report in reports for one in report.violations)
    assert any(isinstance(one, InvariantViolation) and one.what == LEADER_LACKS_ENTRY for one in found)


def test_group_waits_for_the_only_member_with_an_intact_log():
    for seed in range(1, 4):
        report = play_worst_order(seed)
        assert report.ok, report.explain()


def test_clients_see_lost_writes_without_the_damage_mark():
    reports = (play_worst_order(seed, {"no-mark"}, invariants=False) for seed in SEEDS)
    assert any(isinstance(one, StaleHistory) for report in reports for one in report.violations)
