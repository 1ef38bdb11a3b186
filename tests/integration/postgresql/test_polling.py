"""`poll_interval` decides how often an idle process asks the database."""

from __future__ import annotations

import dataclasses
import time

import pytest
from tests.harness.waiting import wait_until
from tests.integration.postgresql.sites import ENDLESS_S, statements

import tenure
from tenure.errors import InvalidArgument


@dataclasses.dataclass
class Flags:
    size: int = 0


def test_with_a_long_interval_an_idle_process_sends_nothing(site, monkeypatch):
    """All timers that would ask the database run twenty times as fast."""
    for name in (
        "watching.watchers.CONFIRM_S", "settings.live.STALE_S", "schedules.scheduler.REQUESTS_S",
        "schedules.runner.MAX_SLEEP_S", "schedules.runner.SETTLING_S",
        "settings.catalog.REVIEW_S", "settings.catalog.SETTLING_S",
    ):  # fmt: skip
        monkeypatch.setattr(f"tenure._api.{name}", 0.1)
    store = site.open(poll_interval=ENDLESS_S)
    flags = store.settings("flags/", Flags)
    store.every(86400, name="report")(lambda: None)

    def is_silent():
        before = statements(store)
        time.sleep(1.2)  # longer than the default interval
        return statements(store) == before

    wait_until(is_silent)
    assert tenure.feed_of(flags).is_current


@pytest.mark.parametrize("shared", [False, True])
def test_settings_and_requested_runs_arrive_at_the_interval(site, shared):
    store, other, runs = site.open(f"{site.server.url}&poll_interval=0.1", shared=shared), site.open(), []
    flags = store.settings("flags/", Flags)
    store.every(86400, name="report")(lambda: runs.append(1))
    other.json["flags/size"] = 3
    other.every(86400, name="report", take_part=False)(lambda: None).run_now()
    wait_until(lambda: flags.size == 3 and runs)


@pytest.mark.parametrize("arguments", [{"poll_interval": 0}, {"poll_interval": 1e6}, {"create": "no"}])
def test_wrong_values_are_refused(site, arguments):
    with pytest.raises(InvalidArgument, match=next(iter(arguments))):
        site.open(**arguments)
