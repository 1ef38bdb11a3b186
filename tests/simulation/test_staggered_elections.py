"""Rule 21: after the leader dies, voters campaign one after another. Times are in election timeouts."""

import dataclasses
import math
from statistics import median

import pytest

from tenure.sim.profile import MS, PROFILES, S
from tenure.sim.scenario import hand_over_to_first
from tenure.sim.schedule import Fault
from tenure.sim.simulation import Simulation

SEEDS = range(1, 22)
DEATH_NS = 8 * S
NEVER_NS = 100 * S
QUIET = dataclasses.replace(
    PROFILES["calm"], clock_rate_max_ppm=0, clients=2, readers=0, think_max_ns=60 * MS, writer_think_max_ns=60 * MS
)


def crash(member, at_ns=DEATH_NS):
    return Fault(kind="crash", at_ns=at_ns, member=member, until_ns=NEVER_NS, value=1)


def failover(seed, *faults, turns=True, **settings):
    """Return the time from the crash of the leader, member 1, until another member is elected.

    Infinite if there is no election, for example because slow links kept member 1 from becoming leader.
    """
    profile = dataclasses.replace(QUIET, turns=turns, **settings)
    simulation = Simulation(seed, profile, faults=[*hand_over_to_first(profile.members), *faults, crash(1)])
    elections = simulation.run(until_ns=DEATH_NS).counters["elections"]
    for step in range(50, 1000):
        report = simulation.run(until_ns=DEATH_NS + step * 10 * MS)
        assert report.ok, report.explain()
        if report.counters["elections"] > elections:
            return step / 100
    return math.inf


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("members", [3, 5])
def test_staggered_elections_finish_soon_after_the_timeout(members):
    with_turns = [failover(seed, members=members) for seed in SEEDS]
    without = [failover(seed, members=members, turns=False) for seed in SEEDS]
    assert max(with_turns) <= 1.15
    assert median(with_turns) + 0.1 < median(without)


@pytest.mark.parametrize("member", [2, 3])
def test_h59_one_voter_cut_off_from_the_leader_causes_no_election(member):
    cut = Fault(kind="partition", at_ns=DEATH_NS, member=1, other=member, until_ns=NEVER_NS)
    for check_quorum in (True, False):  # without check_quorum, only promises block the vote
        profile = dataclasses.replace(QUIET, turns=True, check_quorum=check_quorum)
        simulation = Simulation(1, profile, faults=[*hand_over_to_first(3), cut])
        elections = simulation.run(until_ns=DEATH_NS).counters["elections"]
        report = simulation.run(until_ns=DEATH_NS + 6 * S)
        assert report.ok, report.explain()
        assert report.counters["elections"] == elections


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("promise_ns", [990 * MS, 500 * MS])
@pytest.mark.parametrize("member", [2, 3])
def test_h60_vote_request_is_retried_if_voter_missed_ticks(member, promise_ns):
    behind = Fault(kind="partition", at_ns=DEATH_NS - 30 * MS, member=1, other=member, until_ns=NEVER_NS)
    pause = Fault(kind="pause", at_ns=DEATH_NS + 100 * MS, member=member, value=150 * MS)
    busy = {"think_max_ns": 10 * MS, "writer_think_max_ns": 10 * MS, "read_percent": 0}
    assert max(failover(seed, behind, pause, promise_ns=promise_ns, **busy) for seed in SEEDS[:7]) <= 1.35


@pytest.mark.parametrize("member", [2, 3, 4, 5])
@pytest.mark.parametrize("state", ["dead", "behind"])
def test_h61_dead_or_lagging_voter_delays_election_by_one_turn(member, state):
    behind = Fault(kind="partition", at_ns=DEATH_NS - 300 * MS, member=1, other=member, until_ns=NEVER_NS)
    fault = crash(member, DEATH_NS - S) if state == "dead" else behind
    assert max(failover(seed, fault, members=5, read_percent=0) for seed in SEEDS[:5]) <= 1.25


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("round_trip_ms", [100, 200, 300])
def test_h62_staggering_does_not_delay_elections_on_slow_links(round_trip_ms):
    links = {"delay_min_ns": round_trip_ms * MS * 9 // 20, "delay_max_ns": round_trip_ms * MS * 11 // 20}
    runs = [(failover(seed, **links), failover(seed, turns=False, **links)) for seed in SEEDS]
    with_turns, without = zip(*(pair for pair in runs if pair != (math.inf, math.inf)), strict=True)
    assert len(with_turns) > len(SEEDS) / 2
    assert median(with_turns) <= median(without)
