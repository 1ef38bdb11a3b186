"""The last answers of processes that have ended do not fill the store."""

from __future__ import annotations

import contextlib

import pytest
from tests.harness.waiting import wait_until
from tests.integration.sharing.workers import Worker, keepers

import tenure
from tenure.errors import StoreFull

JOB = bytes(1 << 20)
SIX_JOBS = tenure.Config(max_memory_bytes=6 << 20)


def put_job(store, limit_s=5):
    """Room for it comes a moment after the end of the process that took the last one."""

    def fits():
        with contextlib.suppress(StoreFull):
            store["job"] = JOB
            return True

    wait_until(fits)


@pytest.mark.parametrize("end", ["store.close()", "os.kill(os.getpid(), 9)"])
def test_attached_processes(tmp_path, end):
    with tenure.open(tmp_path, shared=True, config=SIX_JOBS) as store, Worker(tmp_path) as parent:
        parent.do("store = tenure.open(directory, shared=True)")
        for _ in range(10):
            put_job(store)
            parent.do(f"if (pid := os.fork()) == 0:\n store.pop('job'); {end}; os._exit(0)\nos.waitpid(pid, 0)")
            assert "job" not in store
        parent.finish()
    wait_until(lambda: not keepers(tmp_path))


def test_clients_that_close(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=SIX_JOBS) as store:
        for _ in range(10):
            put_job(store)
            with tenure.connect(store.engine.redis_address) as client:
                assert client.pop("job") == JOB


@pytest.mark.long
def test_clients_that_vanish(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=SIX_JOBS) as store, contextlib.ExitStack() as open_ones:

        def take_jobs():
            for _ in range(10):
                store["job"] = JOB
                assert open_ones.enter_context(tenure.connect(store.engine.redis_address)).pop("job") == JOB

        with pytest.raises(StoreFull):
            take_jobs()
        put_job(store, 40)


def test_processes_that_hold_the_member_one_after_the_other(tmp_path):
    """As under cron, where no leader lives long enough to find old answers by itself."""
    for _ in range(6):
        with tenure.open(tmp_path, shared=True, config=SIX_JOBS) as store:
            store["job"] = JOB
            assert store.pop("job") == JOB
