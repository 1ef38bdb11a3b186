"""The database's clock jumps, or an instance's lease clock stops. `conftest.py` explains `broken`."""

import itertools
import time

import pytest
from tests.harness.waiting import wait_until
from tests.harness.wall_clocks import WallClock
from tests.integration.postgresql.sites import errors_until, is_free

from tenure.errors import OutcomeUnknown

pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import author, clock


@pytest.mark.parametrize(
    ("rival", "step_s"),
    [("running", 3600), ("new", 3600), ("unused", 20)],
)
def test_p07_forward_clock_jump_does_not_expire_locks(site, monkeypatch, broken, rival, step_s):
    if broken:
        monkeypatch.setattr(clock.GroupTime, "_estimate_jump_ms", lambda *_: 0)
    other = None if rival == "new" else site.open()
    if rival == "unused":
        time.sleep(2)  # longer than `JUMP_DETECTION_WINDOW_MS`
    network = site.network()
    began, ttl_s = time.monotonic(), step_s / 2
    site.open(network).lock("door", ttl=ttl_s).acquire()
    network.point()  # so that the rival sees the jump first
    if rival == "running":
        other.get("anything")
    site.shift_clock(step_s)
    assert is_free(other or site.open(), "door") == broken or time.monotonic() - began > ttl_s


@pytest.mark.parametrize("reader", ["running", "new"])
def test_p07_keys_still_expire_after_a_backward_clock_jump(site, reader):
    store = site.open()
    began = time.monotonic()
    store.set("brief", b"", ex=0.4)
    site.shift_clock(-3600)
    store = store if reader == "running" else site.open()
    wait_until(lambda: store.get("brief") is None)
    assert time.monotonic() - began > 0.3


def test_lasting_clock_jump_changes_the_date_but_not_ttls(site, monkeypatch):
    monkeypatch.setattr(author, "DATE_TIMEOUT_MS", 500)
    store = site.open()
    store.set("key", b"", ex=1000)
    site.shift_clock(3600)
    wait_until(lambda: store.exists("key") and abs(store._backend.date_ms() / 1000 - time.time() - 3600) < 5)
    assert 900 < store.ttl("key") < 1000


def test_p08_long_delayed_row_is_rejected(site, broken):
    """A lock in such a row could expire before it is granted."""
    network = site.network()
    store, other = site.open(network), site.open()
    if broken:
        site.rewrite("exchange_1", "now_ms NOT BETWEEN from_ms AND to_ms", "false")
    store.get("anything")
    happened = network.once(0.6)
    network.targets = ()
    assert errors_until(happened, store.increment, "count").count(OutcomeUnknown) == 1
    wait_until(lambda: site.count("posts") or other.get("count"))
    assert (other.get("count") == b"1") == broken


def test_p08_lock_expiry_includes_the_clock_safety_margin(site):
    with site.open().lock("door", ttl=3600):
        (ledger, driver) = (copy := site.open()._backend.instance.copy).ledger, copy.driver
        assert driver.due_ms - ledger.last.time_ms >= 3600_000 + clock.SLACK_MS + clock.MIN_DETECTED_JUMP_MS


def test_p08_wall_clock_expires_leases_and_locks_if_the_lease_clock_stops(site, tmp_path, broken):
    """Simulates a one-minute stop by moving the wall clock forward."""
    wall, network = WallClock(tmp_path, 1), site.network()
    launcher = ["env", *(f"{name}={value}" for name, value in wall.environment().items())]
    worker = site.worker(network, launcher, "read_mostly=['flags/']")
    if broken:
        worker.do("from tenure._postgresql import copy")
        worker.do("store._backend.traits = store._backend.traits._replace(counts_wall_clock=False)")
        worker.do(
            "was = copy.Copy.confirm; copy.Copy.confirm = lambda self, sent: was(self, sent._replace(wall_ns=1 << 62))"
        )
    worker.do("store['flags/a'] = b'old'; held = store.lock('door', ttl=30).acquire()")
    offsets_s = itertools.count(60, 60)

    def outcomes():
        network.point(site.server.port)
        wait_until(lambda: worker.do("store.get('flags/a') and store._backend.prefix_leases.covers(b'flags/')"))
        worker.do("store.get('elsewhere')")
        network.point()
        wall.set(next(offsets_s))
        found = [worker.do(f"store.get('flags/a', timeout=0.01, max_age={max_age})") for max_age in (None, 30)]
        return [one if one == b"old" else one.partition(":")[0] for one in found]

    if broken:
        wait_until(lambda: outcomes() == [b"old"] * 2)  # retry if the lease expired first
    else:
        assert outcomes() == ["Timeout"] * 2
    assert worker.do("held.lost.is_set()") != broken
