"""`poll_interval` controls how often an idle process queries the database."""

import dataclasses
import time

import pytest
from tests.harness.waiting import wait_until
from tests.integration.postgresql.sites import ENDLESS_S, statements

import tenure
from tenure._postgresql import refresher
from tenure._services.caching import circuit_breaker
from tenure._store.reads.copy_reads import CopyCell
from tenure.errors import InvalidArgument, Timeout


@dataclasses.dataclass
class Flags:
    size: int = 0


def test_idle_process_sends_no_queries_with_a_long_poll_interval(site, monkeypatch):
    """Every timer that could query the database is shortened."""
    for name in (
        "settings.live.STALE_S", "schedules.scheduler.REQUEST_POLL_S",
        "schedules.runner.MAX_SLEEP_S", "schedules.runner.SETTLING_S",
        "settings.catalog.REVIEW_S", "settings.catalog.SETTLING_S",
    ):  # fmt: skip
        monkeypatch.setattr(f"tenure._services.{name}", 0.1)
    monkeypatch.setattr("tenure._api.watching.watchers.CONFIRM_S", 0.1)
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
def test_polling_delivers_settings_changes_and_run_requests(site, shared):
    store, other, runs = site.open(f"{site.server.url}&poll_interval=0.1", shared=shared), site.open(), []
    flags = store.settings("flags/", Flags)
    store.every(86400, name="report")(lambda: runs.append(1))
    other.json["flags/size"] = 3
    other.every(86400, name="report", take_part=False)(lambda: None).run_now()
    wait_until(lambda: flags.size == 3 and runs)


def test_cache_recovers_from_an_outage_without_waiting_for_the_poll_interval(site):
    network, computed = site.network(), []
    store = site.open(network, poll_interval=ENDLESS_S)
    price = store.cached(ttl=ENDLESS_S, name="price", timeout=0.3)(lambda: computed.append(1))

    def is_hit():
        before = len(computed)
        price()
        return len(computed) == before

    wait_until(is_hit)
    network.point()
    assert not is_hit()
    time.sleep(circuit_breaker.PROBE_TIMEOUT_S + 0.2)  # the first probe fails
    network.point(site.server.port)
    wait_until(is_hit)


def test_failed_poll_is_retried_before_the_next_interval(monkeypatch):
    monkeypatch.setattr(refresher, "RETRY_S", 0.01)
    cell, polls = CopyCell(()), []

    async def refresh(leases, timeout_s):
        polls.append(leases)
        if len(polls) < 3:
            raise Timeout("the server is away")

    polling = refresher.Refresher(cell, refresh)
    cell.use.accept(refresher.watched_age_s(ENDLESS_S))
    polling.notice()
    try:
        wait_until(lambda: len(polls) >= 3)
        time.sleep(0.1)
        assert len(polls) == 3
    finally:
        polling.stop()


def test_a_cache_stops_probing_a_database_that_refuses_writes(site):
    site.open()
    store = site.open(f"{site.server.url}&options=-c%20default_transaction_read_only%3Don")
    assert store.cached(ttl=1, name="price")(lambda: 5)() == 5

    def is_silent():
        before = statements(store)
        time.sleep(0.6)  # longer than the pause between probes
        return statements(store) == before

    wait_until(is_silent)


@pytest.mark.parametrize("arguments", [{"poll_interval": 0}, {"poll_interval": 1e6}, {"create": "no"}])
def test_invalid_poll_interval_or_create_option_is_rejected(site, arguments):
    with pytest.raises(InvalidArgument, match=next(iter(arguments))):
        site.open(**arguments)
