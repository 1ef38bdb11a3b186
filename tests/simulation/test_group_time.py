"""Tests for group time with wrong wall clocks, full restarts and long outages."""

import dataclasses

import pytest

from tenure.sim import PROFILES, Simulation
from tenure.sim.profile import MS, S
from tenure.sim.scenarios import STEPPING_CLOCKS
from tenure.sim.schedule import Fault

DAY = 24 * 3600 * S


@pytest.mark.parametrize("began_ns", [1 * S, 1_800_000_000 * S, 4_070_908_800 * S], ids=["1970", "2027", "2099"])
def test_wall_clock_steps_do_not_affect_group_time(began_ns: int) -> None:
    for seed in range(1, 6):
        profile = dataclasses.replace(STEPPING_CLOCKS, began_ns=began_ns)
        report = Simulation(seed, profile).run(operations=1_500)
        assert report.ok, report.explain()


def outage(at_ns: int, down_ns: int, *, rebooted: bool) -> list[Fault]:
    """Crash all members at once. A reboot also resets their clocks."""
    reading = {"reading_ns": 5 * S} if rebooted else {}
    return [Fault(kind="crash", at_ns=at_ns, member=one, until_ns=at_ns + down_ns, **reading) for one in (1, 2, 3)]


@pytest.mark.parametrize(
    ("idle_ns", "down_ns", "rebooted"),
    [(3600 * S, 1 * S, False), (3600 * S, DAY, True)],
    ids=["idle hour, then all restart", "day without power"],
)
def test_s17_idle_time_and_downtime_count_towards_the_group_time(idle_ns: int, down_ns: int, rebooted: bool) -> None:
    """Requests are up to ten minutes apart, and the log records only the time of the last write."""
    quiet = dataclasses.replace(
        PROFILES["calm"],
        store=True,
        tick_ns=100 * MS,
        think_max_ns=600 * S,
        writer_think_max_ns=600 * S,
        client_timeout_ns=20 * S,
        liveness_ns=2 * DAY,
        began_ns=1_800_000_000 * S,
        wall_step_every_ns=1000 * DAY,
    )
    report = Simulation(1, quiet, faults=outage(idle_ns, down_ns, rebooted=rebooted)).run(
        until_ns=idle_ns + down_ns + 3600 * S
    )
    assert report.ok, report.explain()
    assert report.counters["restarts"] >= 3
