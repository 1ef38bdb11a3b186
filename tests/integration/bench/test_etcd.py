"""The etcd comparison benchmarks: load generation, version differences and missing programs."""

import base64
import json
import os
import shutil
import urllib.request

import pytest
from redis import Redis
from tests.harness.skips import lacking
from tests.harness.waiting import HANG_S

from tenure._bench import etcd, etcd_clients, etcd_cluster, etcd_comparison, redis
from tenure._bench.live import LiveCluster

pytestmark = pytest.mark.undisturbed("a benchmark measures time")

VALUE_BYTES = 200  # long enough for a two-byte protobuf length
SHORT_LOAD = redis.Load(requests=500, pipelined_requests=0, rounds=1, limit_s=0.0)
SHORT_EFFORT = etcd_comparison.Effort(rounds=1, scale=0.02, watched=5)

# Mimics etcd 3.6's option handling, then runs the installed etcd.
ETCD_WITHOUT_KEYS_API = """#!/bin/sh
case "$*" in
  --version) echo "etcd Version: 3.6.4" ;;
  *--enable-v2*) echo "flag provided but not defined: -enable-v2" >&2; exit 2 ;;
  *) exec {etcd} "$@" ;;
esac
"""


@pytest.fixture(scope="module")
def installed():
    programs = {name: shutil.which(name) for name in ("etcd", "wrk", "h2load", "redis-benchmark")}
    if gone := [name for name, path in programs.items() if path is None]:
        lacking(f"not found: {gone}")
    return programs


@pytest.fixture(scope="module")
def live(installed, tmp_path_factory):
    cluster = LiveCluster(tmp_path_factory.mktemp("tenure"), VALUE_BYTES)
    yield cluster
    cluster.close()


@pytest.fixture(scope="module")
def peer(installed, tmp_path_factory):
    directory = tmp_path_factory.mktemp("etcd")
    with etcd_cluster.running_cluster(directory) as members:
        yield etcd_clients.Clients(members, directory, VALUE_BYTES)


@pytest.fixture
def only(installed, tmp_path, monkeypatch):
    """Restrict PATH to the named programs and, optionally, a fake etcd script."""

    def keep(*names, etcd_script=None):
        directory = tmp_path / "bin"
        directory.mkdir()
        for name in names:
            (directory / name).symlink_to(installed[name])
        if etcd_script is not None:
            (directory / "etcd").write_text(etcd_script.format(etcd=installed["etcd"]))
            (directory / "etcd").chmod(0o755)
            monkeypatch.delenv("LD_PRELOAD", raising=False)  # a shell crashes with ThreadSanitizer's library
        monkeypatch.setenv("PATH", str(directory))

    return keep


def fetch(peer, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{peer.members.port}{path}", data, timeout=HANG_S) as answer:
        return json.load(answer)


def stored(peer):
    """Return the write count and value of the gRPC benchmark key."""
    answer = fetch(peer, "/v3/kv/range", {"key": base64.b64encode(etcd_clients.GRPC_KEY).decode()})
    return next(((int(one["version"]), base64.b64decode(one["value"])) for one in answer.get("kvs", [])), (0, None))


def test_missing_programs_are_listed(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    expected = "etcd side by side: etcd and h2load (or wrk) and redis-benchmark not found"
    assert etcd.reason_to_skip() == etcd.reason_to_skip_writes() == expected


@pytest.mark.parametrize(
    ("version", "offered"), [("3.4.23", True), ("3.5.30", True), ("3.6.0-rc.1", False), ("3.10.0", False)]
)
def test_keys_api_is_unavailable_from_etcd_3_6(version, offered):
    assert etcd_cluster.supports_keys_api(version) is offered


def test_reported_writes_actually_reach_both_clusters(live, peer):
    if not peer.members.has_keys_api:
        pytest.skip(f"etcd {peer.members.version} has no keys API")
    rate, cost = etcd.compare(live, peer, SHORT_LOAD)
    with Redis(port=live.call_leader("redis_port")) as client:
        assert client.info("stats")["total_commands_processed"] >= 1000
    assert rate.reference_name == f"etcd {peer.members.version}, keys API"
    assert fetch(peer, "/v2/stats/store")["setsSuccess"] > 0.5 * rate.reference  # the load runs for a second
    assert rate.value > 0
    assert 10 < cost.reference < 3 * 1e6 * (os.cpu_count() or 1) / rate.reference  # bounded by the available CPUs


@pytest.mark.parametrize(("method", "writes"), [("Put", 100), ("Txn", 100), ("Range", 0)])
def test_every_grpc_call_takes_effect(peer, method, writes):
    peer.grpc("Put", 1, 1)
    before, _ = stored(peer)
    assert peer.grpc(method, 100, 4, 16).answers.count == 100
    assert stored(peer) == (before + writes, b"v" * VALUE_BYTES)


def test_failed_grpc_calls_are_not_counted_as_successes(peer, monkeypatch):
    monkeypatch.setattr(etcd_clients, "GRPC_KEY", b"")
    with pytest.raises(RuntimeError, match="only 0 of 10 Put calls to etcd succeeded"):
        peer.grpc("Put", 10, 1)


def test_each_grpc_throughput_row_has_a_cpu_time_row(live, peer):
    report = etcd_comparison.measure(live, peer, SHORT_EFFORT, lambda what, done: None)
    *rows, watch = report.findings
    assert not report.skipped
    assert len({row.name for row in rows}) == 12
    for rate, cost in zip(rows[::2], rows[1::2], strict=True):
        assert cost.name == f"processor time of {rate.name}"
        assert rate.reference_name == cost.reference_name == f"etcd {peer.members.version}, gRPC"
        assert min(rate.value, rate.reference, cost.value, cost.reference) > 0
    assert watch.reference_samples.n == SHORT_EFFORT.watched


def test_without_h2load_the_benchmark_falls_back_to_the_json_gateway(live, peer, only):
    only("wrk", "redis-benchmark")
    report = etcd_comparison.measure(live, peer, SHORT_EFFORT, lambda what, done: None)
    assert [row.reference_name for row in report.findings] == [f"etcd {peer.members.version}, JSON gateway"] * 9
    assert "nghttp2-client" in report.skipped[0]


def test_without_the_keys_api_writes_go_through_grpc(live, only, tmp_path):
    only("wrk", "h2load", "redis-benchmark", etcd_script=ETCD_WITHOUT_KEYS_API)
    assert etcd.reason_to_skip_writes() is None
    with etcd_cluster.running_cluster(tmp_path) as members:
        peer = etcd_clients.Clients(members, tmp_path, VALUE_BYTES)
        rate, _ = etcd.compare(live, peer, SHORT_LOAD)
        assert stored(peer)[0] == SHORT_LOAD.requests // 3
    assert rate.reference_name == "etcd 3.6.4, gRPC"


def test_write_benchmark_is_skipped_without_the_keys_api_and_h2load(only):
    only("wrk", "redis-benchmark", etcd_script=ETCD_WITHOUT_KEYS_API)
    assert etcd.reason_to_skip() is None
    assert "etcd 3.6.4 has no keys API, and gRPC needs h2load" in etcd.reason_to_skip_writes()


def test_etcd_startup_error_includes_its_output(only, tmp_path):
    only(etcd_script=ETCD_WITHOUT_KEYS_API.replace("3.6.4", "3.5.0"))
    with pytest.raises(RuntimeError, match="status 2: flag provided but not"), etcd_cluster.running_cluster(tmp_path):
        pass
