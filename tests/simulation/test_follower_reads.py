"""Follower reads while the leader and one other member are partitioned off (rule 24)."""

import itertools
from dataclasses import replace

import pytest

from tenure.sim import PROFILES, Simulation
from tenure.sim.profile import MS, S

COMPANIONS = PROFILES["companions"]
THREE = replace(COMPANIONS, members=3, spares=0, change_every_ns=0, companion_percent=30)
REPLACED = replace(COMPANIONS, members=3, spares=4, founding=True, replace_every_ns=200 * MS, companion_percent=50)
WORLDS = {
    "changing": COMPANIONS,
    "late messages": replace(THREE, hold_ppm=200_000, partition_every_ns=2 * S, one_way_percent=50),
    "leases": replace(THREE, promise_ns=990 * MS, lease_read_percent=30, crash_every_ns=2 * S, transfer_every_ns=S),
    "lost disks": replace(REPLACED, wipe_every_ns=2 * S),
    "damaged logs": replace(REPLACED, damage_every_ns=2 * S),
}


@pytest.mark.parametrize("name", WORLDS)
def test_reads_on_followers_are_linearizable(name: str) -> None:
    reports = [Simulation(seed, WORLDS[name]).run(operations=6_000) for seed in range(1, 21)]
    for report in reports:
        assert report.ok, report.explain()
    assert sum(report.counters["read_index_follower"] for report in reports) > 20_000
    assert sum(report.counters["elections"] for report in reports) > 40


def test_companion_partition_isolates_a_pair_of_members() -> None:
    profile = replace(COMPANIONS, companion_percent=100, change_every_ns=0)
    report = Simulation(1, profile, record=True).run(operations=2_000)
    partitions = [list(cuts) for _, cuts in itertools.groupby(report.schedule.faults, lambda fault: fault.at_ns)]
    assert partitions
    for cuts in partitions:
        pair = {cut.member for cut in cuts}
        assert len(pair) == 2
        assert {(cut.member, cut.other) for cut in cuts} == set(itertools.product(pair, {1, 2, 3, 4, 5} - pair))
