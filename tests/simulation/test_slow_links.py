"""Rule 22: while messages wait behind a large frame, the leader stays, but nothing is read on the frame's account.

Rule 23: it does not stay behind a backlog that keeps growing.
"""

from __future__ import annotations

import dataclasses

import pytest

from tenure.sim.profile import MS, PROFILES, S, with_grants
from tenure.sim.scenario import first_leads
from tenure.sim.schedule import Fault
from tenure.sim.simulation import Simulation
from tenure.sim.text import fault_line, instant, read_fault

BEGIN_NS = 8 * S
CALM = dataclasses.replace(with_grants(PROFILES["calm"]), turns=True, pre_vote=True, check_quorum=True)
FROM_MEMORY = ("lease_reads", "grant_reads", "lease_spans", "grant_spans")


def slow(direction, lasts_ns):
    return Fault(kind="slow_link", at_ns=BEGIN_NS, member=1, direction=direction, until_ns=BEGIN_NS + lasts_ns)


def counted(faults, from_ns, until_ns, seed=1, profile=CALM):
    """By how much the counters grow between two instants after the fault's begin."""
    simulation = Simulation(seed, profile, faults=[*first_leads(3), *faults])
    before = simulation.run(until_ns=BEGIN_NS + from_ns).counters
    report = simulation.run(until_ns=BEGIN_NS + until_ns)
    assert report.ok, report.explain()
    return {name: count - before[name] for name, count in report.counters.items()}


@pytest.mark.parametrize("direction", ["out", "in", "both"])
def test_a_frame_of_eight_election_timeouts_causes_no_election(direction):
    for seed in range(1, 6):
        assert counted([slow(direction, 8 * S)], 0, 12 * S, seed)["elections"] == 0


@pytest.mark.parametrize("direction", ["out", "in", "both"])
def test_leases_and_grants_end_meanwhile_and_no_read_is_confirmed(direction):
    meanwhile = counted([slow(direction, 8 * S)], 1 * S, 7900 * MS)
    assert meanwhile["progress"] > 0
    assert not any(meanwhile[name] for name in (*FROM_MEMORY, "ok", "committed"))
    assert all(counted([slow(direction, 8 * S)], 7900 * MS, 12 * S)[name] for name in FROM_MEMORY)


@pytest.mark.parametrize("direction", ["out", "in", "both"])
def test_a_frame_that_never_ends_counts_for_ten_election_timeouts(direction):
    assert counted([slow(direction, 100 * S)], 0, 9 * S)["elections"] == 0
    assert counted([slow(direction, 100 * S)], 9 * S, 16 * S)["elections"] == 1


def test_nothing_is_found_with_a_store_and_its_time():
    profile = dataclasses.replace(PROFILES["slow-links"], store=True, observers=True, began_ns=1_700_000_000 * S)
    for seed in range(1, 4):
        report = Simulation(seed, profile).run(until_ns=12 * S)
        assert report.ok, report.explain()
        assert report.counters["progress"] > 0


@pytest.mark.parametrize("planted", [False, True])
def test_h63_a_lease_that_rests_on_progress_is_found(planted):
    """The followers elect another leader, while their old bytes still trickle to the first."""
    unheard = Fault(kind="partition", at_ns=BEGIN_NS, member=1, direction="out", until_ns=100 * S)
    faults = [*first_leads(3), slow("in", 8 * S), unheard]
    simulation = Simulation(1, CALM, {"lease-by-progress"} if planted else set(), faults=faults)
    found = [one.what for one in simulation.run(until_ns=BEGIN_NS + 12 * S).violations]
    assert found == ["an entry of a higher term is committed under a valid lease"] * planted


# ---- rule 23: each append of member 1 takes two seconds, so whole messages keep arriving, ever later

THROTTLED = Fault(kind="slow_link", at_ns=BEGIN_NS, member=1, direction="out", until_ns=1000 * S, value=2 * S)


@pytest.mark.system
@pytest.mark.parametrize("leases", [True, False])
def test_a_leader_behind_a_slow_uplink_is_replaced_once_and_the_group_serves_again(leases):
    profile = CALM if leases else dataclasses.replace(CALM, promise_ns=0, grants_wanted_ns=0, founding=True)
    for seed in range(1, 9):
        assert counted([THROTTLED], 0, 10 * S, seed, profile)["elections"] == 0
        assert counted([THROTTLED], 10 * S, 45 * S, seed, profile)["elections"] == 1
        assert counted([THROTTLED], 16 * S, 17 * S, seed, profile)["committed"] > 0


@pytest.mark.parametrize("planted", [None, "slow-leader-stays", "backlog-stays"])
def test_h64_a_leader_or_a_backlog_that_stays_is_found(planted):
    simulation = Simulation(1, CALM, {planted} - {None}, faults=[*first_leads(3), THROTTLED])
    report = simulation.run(until_ns=BEGIN_NS + 70 * S)
    assert [one.what for one in report.violations] == ["no operation ended well for too long"] * (planted is not None)


def test_such_a_fault_is_written_and_read_as_text():
    for fault in (THROTTLED, slow("out", S)):
        time, _, rest = fault_line(fault).partition(" ")
        assert read_fault(instant(time), rest) == dataclasses.replace(fault, from_ns=fault.at_ns)
