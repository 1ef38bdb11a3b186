"""Rule 22: a partly received frame prevents elections, but never extends a lease or confirms a read.

Rule 23: a leader whose backlog keeps growing is replaced.
"""

import dataclasses

import pytest

from tenure.sim.profile import MS, PROFILES, S, with_grants
from tenure.sim.scenario import hand_over_to_first
from tenure.sim.schedule import Fault
from tenure.sim.simulation import Simulation
from tenure.sim.text import format_fault, instant, parse_fault

BEGIN_NS = 8 * S
CALM = dataclasses.replace(with_grants(PROFILES["calm"]), turns=True, pre_vote=True, check_quorum=True)
FROM_MEMORY = ("lease_reads", "grant_reads", "lease_spans", "grant_spans")


def slow(direction, lasts_ns):
    return Fault(kind="slow_link", at_ns=BEGIN_NS, member=1, direction=direction, until_ns=BEGIN_NS + lasts_ns)


def counted(faults, from_ns, until_ns, seed=1, profile=CALM):
    """Return the counter increases between two times, measured from the start of the fault."""
    simulation = Simulation(seed, profile, faults=[*hand_over_to_first(3), *faults])
    before = simulation.run(until_ns=BEGIN_NS + from_ns).counters
    report = simulation.run(until_ns=BEGIN_NS + until_ns)
    assert report.ok, report.explain()
    return {name: count - before[name] for name, count in report.counters.items()}


@pytest.mark.parametrize("direction", ["out", "in", "both"])
def test_frame_lasting_eight_election_timeouts_causes_no_election(direction):
    for seed in range(1, 6):
        assert counted([slow(direction, 8 * S)], 0, 12 * S, seed)["elections"] == 0


@pytest.mark.parametrize("direction", ["out", "in", "both"])
def test_slow_frame_extends_no_lease_and_confirms_no_read(direction):
    meanwhile = counted([slow(direction, 8 * S)], 1 * S, 7900 * MS)
    assert meanwhile["progress"] > 0
    assert not any(meanwhile[name] for name in (*FROM_MEMORY, "ok", "committed"))
    assert all(counted([slow(direction, 8 * S)], 7900 * MS, 12 * S)[name] for name in FROM_MEMORY)


@pytest.mark.parametrize("direction", ["out", "in", "both"])
def test_endless_frame_delays_election_by_ten_timeouts(direction):
    assert counted([slow(direction, 100 * S)], 0, 9 * S)["elections"] == 0
    assert counted([slow(direction, 100 * S)], 9 * S, 16 * S)["elections"] == 1


def test_store_invariants_hold_with_slow_links():
    profile = dataclasses.replace(PROFILES["slow-links"], store=True, observers=True, began_ns=1_700_000_000 * S)
    for seed in range(1, 4):
        report = Simulation(seed, profile).run(until_ns=12 * S)
        assert report.ok, report.explain()
        assert report.counters["progress"] > 0


@pytest.mark.parametrize("planted", [False, True])
def test_h63_extending_a_lease_on_partial_frames_is_detected(planted):
    """The followers elect a new leader while their earlier data still trickles to the old one."""
    unheard = Fault(kind="partition", at_ns=BEGIN_NS, member=1, direction="out", until_ns=100 * S)
    faults = [*hand_over_to_first(3), slow("in", 8 * S), unheard]
    simulation = Simulation(1, CALM, {"lease-by-progress"} if planted else set(), faults=faults)
    found = [one.what for one in simulation.run(until_ns=BEGIN_NS + 12 * S).violations]
    assert found == ["an entry of a higher term is committed under a valid lease"] * planted


# ---- rule 23: each append from member 1 takes two seconds, so its messages fall further and further behind

THROTTLED = Fault(kind="slow_link", at_ns=BEGIN_NS, member=1, direction="out", until_ns=1000 * S, value=2 * S)


@pytest.mark.long(keep=1)
@pytest.mark.system
@pytest.mark.parametrize("leases", [True, False])
def test_leader_with_a_slow_uplink_is_replaced_once_and_commits_resume(leases):
    profile = CALM if leases else dataclasses.replace(CALM, promise_ns=0, grants_wanted_ns=0, founding=True)
    for seed in range(1, 9):
        assert counted([THROTTLED], 0, 10 * S, seed, profile)["elections"] == 0
        assert counted([THROTTLED], 10 * S, 45 * S, seed, profile)["elections"] == 1
        assert counted([THROTTLED], 16 * S, 17 * S, seed, profile)["committed"] > 0


@pytest.mark.parametrize("planted", [None, "slow-leader-stays", "backlog-stays"])
def test_h64_disabling_backlog_handling_violates_liveness(planted):
    simulation = Simulation(1, CALM, {planted} - {None}, faults=[*hand_over_to_first(3), THROTTLED])
    report = simulation.run(until_ns=BEGIN_NS + 70 * S)
    assert [one.what for one in report.violations] == ["no operation ended well for too long"] * (planted is not None)


def test_slow_link_fault_round_trips_through_text():
    for fault in (THROTTLED, slow("out", S)):
        time, _, rest = format_fault(fault).partition(" ")
        assert parse_fault(instant(time), rest) == dataclasses.replace(fault, from_ns=fault.at_ns)
