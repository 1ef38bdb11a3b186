"""The `prometheus_client` collector, tested with each kind of store."""

import contextlib
import dataclasses
import os
import shutil
import subprocess
import sys
import time

import pytest
from tests.harness.speed import took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER, environment
from tests.integration.services.runs import run_here

import tenure
from tenure._api.monitor import Metric
from tenure.errors import LockHeld

client = pytest.importorskip("prometheus_client")

from tenure.prometheus import Collector  # noqa: E402 - it needs that package

PROCESS = {"pid": str(os.getpid())}


@pytest.fixture(params=["member", "shared", "connect"])
def store(request, tmp_path):
    with contextlib.ExitStack() as stack:
        opened = stack.enter_context(
            tenure.open(tmp_path, redis="127.0.0.1:0", shared=request.param == "shared", config=STABLE)
        )
        yield (
            stack.enter_context(tenure.connect(opened.engine.redis_address, timeout=HANG_S))
            if request.param == "connect"
            else opened
        )


def registry_of(store):
    registry = client.CollectorRegistry(auto_describe=True)
    registry.register(Collector(store))
    return registry


def test_collector_reports_service_process_and_local_member_metrics(store, monkeypatch):
    monkeypatch.setattr("tenure._observation.store_report.PROBE_S", HANG_S)
    monkeypatch.setattr("tenure._observation.store_report.INSPECTION_TIMEOUT_S", HANG_S)
    monkeypatch.setattr("tenure.prometheus.PROBE_S", HANG_S)
    registry = registry_of(store)
    value = registry.get_sample_value
    monkeypatch.setattr(
        type(store._backend.monitor), "metrics", lambda _: [Metric("rows_total", "counter", "rows that were read", 7)]
    )
    run_here(store.every("@yearly", name='a "job"', take_part=False)(lambda: None))
    store["shop/size"] = b"many"
    store.settings("shop/", dataclasses.make_dataclass("Shop", [("size", int, 1), ("other", int, 1)]))
    assert sum(not store.limit("login", 2, per=600) for _ in range(50)) == 48
    with store.lock("report"), pytest.raises(LockHeld):
        store.lock("report").acquire(timeout=0.1)

    assert (value("tenure_up"), value("tenure_reachable"), value("tenure_keys"), value("tenure_rows_total")) == (
        1,
        1,
        3,
        7,
    )
    job = {"schedule": 'a "job"'}
    assert value("tenure_job_last_success_timestamp_seconds", job) == pytest.approx(time.time(), abs=60)
    assert value("tenure_job_failures_total", job) == 0
    assert [value(f"tenure_settings_{name}", {"prefix": "shop/"}) for name in ("invalid", "stale")] == [1, 0]
    assert value("tenure_limit_refusals_total", PROCESS) == 48
    assert [value(f"tenure_lock_{name}_total", PROCESS) for name in ("attempts", "timeouts")] == [3, 1]
    assert 0.09 < value("tenure_lock_wait_seconds_total", PROCESS) < 60
    wait_until(
        lambda: value("tenure_problems", {"kind": "setting_invalid"}) == value("tenure_limits_refusing") == 1,
        "both",
        ignoring=NO_ANSWER,
    )
    if hasattr(store, "engine"):
        assert value("tenure_state", {"state": "leader"}) == value("tenure_has_leader") == 1
        assert value("tenure_write_duration_seconds_bucket", {"le": "+Inf"}) > 0
    else:
        assert value("tenure_term") is None
    if shutil.which("promtool"):
        checked = subprocess.run(
            ["promtool", "check", "metrics"], input=client.generate_latest(registry), capture_output=True, check=False
        )
        assert (checked.returncode, checked.stderr) == (0, b"")

    store.close()
    assert (value("tenure_up"), value("tenure_reachable")) == (0, 0)
    assert value("tenure_settings_stale", {"prefix": "shop/"}) == 1


def test_a_lost_lock_is_counted(store):
    with pytest.raises(tenure.errors.LockLost), store.lock("report") as lock:
        lock._own_acquisition().valid_until = 1e-9  # simulate a process pause
    assert registry_of(store).get_sample_value("tenure_locks_lost_total", PROCESS) == 1


@pytest.mark.speed
def test_scrape_without_a_quorum_returns_local_metrics_promptly(cluster):
    store = cluster.followers[0]
    store["kept"] = b"1"
    for id in [id for id, other in cluster.stores.items() if other is not store]:
        cluster.stop(id, graceful=False)
    began = time.monotonic()
    found = {one.name: one.samples for one in registry_of(store).collect()}
    took_less(time.monotonic() - began, 2)
    assert [found[f"tenure_{name}"][0].value for name in ("up", "reachable", "keys")] == [1, 0, 1]


def test_registering_does_not_scrape_and_a_second_collector_is_refused():
    registry = registry_of(None)
    with pytest.raises(ValueError, match="tenure_up"):
        registry.register(Collector(None))


PROGRAM = """
import sys, tenure
with tenure.open(sys.argv[1]) as store, store.lock("a"):
    store["a"] = b""
assert not {"prometheus_client", "opentelemetry"} & sys.modules.keys()
sys.modules["prometheus_client"] = None
import tenure.prometheus
"""


def test_optional_packages_are_not_imported_and_collector_gives_install_hint(tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, tmp_path], env=environment(), capture_output=True, check=False
    )
    assert done.stderr.endswith(b"pip install prometheus_client\n"), done.stderr
