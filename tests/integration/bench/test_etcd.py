"""The comparison with etcd: its requests arrive, and a missing program is named."""

from __future__ import annotations

import json
import os
import urllib.request

import pytest
from redis import Redis

from tenure._bench import etcd, redis
from tenure._bench.live import LiveCluster


@pytest.fixture
def installed():
    gone = etcd.missing()
    if gone is not None:
        assert not os.environ.get("CI"), gone
        pytest.skip(gone)


def test_what_is_missing_is_named(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert etcd.missing() == "etcd side by side: etcd and wrk and redis-benchmark not found"


def test_a_port_without_a_server_is_not_the_leader(tmp_path):
    assert not etcd.leads(1)


@pytest.mark.usefixtures("installed")
def test_both_clusters_write_what_they_count(tmp_path):
    live = LiveCluster(tmp_path, 64)
    try:
        port = live.on_leader("redis_port")
        with etcd.three_members(tmp_path) as peer:
            load = redis.Load(requests=500, pipelined_requests=0, rounds=1, limit_s=0.0)
            rate, cost = etcd.compare(live, peer, tmp_path, load, 64)
            with urllib.request.urlopen(f"http://127.0.0.1:{peer.port}/v2/stats/store", timeout=5) as answer:
                stored = json.load(answer)["setsSuccess"]
        with Redis(port=port) as client:
            assert client.info("stats")["total_commands_processed"] >= 1000
    finally:
        live.close()
    assert rate.reference is not None
    assert stored > 0.5 * rate.reference  # of a load of a second
    assert rate.value > 0
    assert cost.reference is not None
    assert 10 < cost.reference < 3 * 1e6 * (os.cpu_count() or 1) / rate.reference  # no more than the machine has
