"""A full store is reported in the log, status, admin page, metrics and INFO."""

import contextlib
import logging
import time
from dataclasses import replace

import pytest
import redis
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER

import tenure
from tenure.admin.client import ask_status, exchange
from tenure.admin.report import metrics_text
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.errors import StoreFull

LIMIT = 1_000_000
CONFIG = replace(STABLE, max_memory_bytes=LIMIT)


def fill(write):
    """Keep writing well past the memory limit."""
    for number in range(80):
        with contextlib.suppress(StoreFull):
            write(f"key/{number}", b"v" * 20_000)


@pytest.mark.parametrize("by_transactions", [False, True])
def test_a_full_store_is_reported_until_it_has_space_again(tmp_path, caplog, by_transactions):
    admin, address = free_addresses("ab").values()
    caplog.set_level(logging.INFO, "tenure.engine")

    def logged():
        return [(one.event, one.levelname) for one in caplog.records if getattr(one, "event", "").startswith("store_")]

    with tenure.open(tmp_path, admin=admin, redis=address, config=CONFIG) as store:
        assert ask_status(admin)["notices"] == []
        fill((lambda *pair: store.run(lambda draft: draft.set(*pair))) if by_transactions else store.set)
        wait_until(logged, "the warning", ignoring=NO_ANSWER)

        status = ask_status(admin)
        (notice,) = status["notices"]
        assert notice["code"] == "store_full"
        assert "1,000,000 bytes allowed by max_memory_bytes" in notice["message"]
        assert "max_memory_bytes" in " ".join(exchange(admin, "GET", "/page/group", timeout=HANG_S)[1]["problems"])
        metrics = dict(line.rsplit(" ", 1) for line in metrics_text(status).splitlines())
        assert float(metrics["tenure_store_limit_bytes"]) == LIMIT
        assert float(metrics["tenure_store_used_bytes"]) == pytest.approx(LIMIT, rel=0.05)
        with redis.Redis.from_url(f"redis://{address}") as client:
            info = client.info("memory")
        assert info["used_memory"] == pytest.approx(info["maxmemory"], rel=0.05)

        time.sleep(0.6)  # wait for one more check
        store.delete(*(f"key/{number}" for number in range(40)))
        wait_until(lambda: len(logged()) > 1, "the end of the warning", ignoring=NO_ANSWER)
        assert logged() == [("store_full", "WARNING"), ("store_free", "INFO")]
        assert ask_status(admin)["notices"] == []


def test_store_full_notice_identifies_the_group(tmp_path):
    known = {"cluster_id": "shop", "member_id": 1, "members": {1: "127.0.0.1:0"}, "config": CONFIG}
    with NativeEngine(KeyValueMachine(), directory=tmp_path, groups=3, **known) as engine:
        fill(ShardedCoordinator.over(engine).groups[2].kv.set)
        (notice,) = engine.status().notices
        assert "of member 1 in group 2 uses" in notice.message


def test_full_cache_without_a_redis_port_counts_evictions_and_never_warns(tmp_path, caplog):
    (admin,) = free_addresses("a").values()
    config = replace(STABLE, max_memory_bytes=LIMIT, eviction_policy="allkeys-lru", snapshot_every=20)
    for start in range(3):
        with tenure.open(tmp_path, admin=admin, config=config) as store, store.snapshot():
            before = len(store)
            for number in range(80):
                store[f"{start}/{number}"] = bytes(20_000)
            status = ask_status(admin)
            metrics = dict(line.rsplit(" ", 1) for line in metrics_text(status).splitlines())
            assert float(metrics["tenure_store_evicted_keys_total"]) == before + 80 - len(store) > 0
            assert status["notices"] == []
    assert "max_memory_bytes" not in caplog.text
