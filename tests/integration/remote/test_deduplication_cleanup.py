"""Results kept for deduplication are freed after their client exits."""

import contextlib
from dataclasses import replace

import pytest
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import Worker, keepers

import tenure
from tenure._store.usage import memory_of
from tenure.errors import StoreFull

JOB = bytes(1 << 20)
SIX_JOBS = replace(STABLE, max_memory_bytes=6 << 20)


def await_free_memory(machine):
    """Wait until the result is freed. The periodic sweep would take ten minutes."""
    wait_until(lambda: memory_of(machine)[0] < len(JOB))


@pytest.mark.parametrize("end", ["store.close()", "os.kill(os.getpid(), 9)"])
def test_saved_result_is_freed_when_an_attached_process_exits(tmp_path, end):
    with tenure.open(tmp_path, shared=True, config=SIX_JOBS) as store, Worker(tmp_path) as parent:
        parent.do(f"store = tenure.open(directory, shared=True, config=tenure.Config(**{settings_of(SIX_JOBS)}))")
        for _ in range(10):
            store["job"] = JOB
            parent.do(f"if (pid := os.fork()) == 0:\n store.pop('job'); {end}; os._exit(0)\nos.waitpid(pid, 0)")
            assert "job" not in store
            await_free_memory(store._backend._link._holder.tenant.machine)
        parent.finish()
    wait_until(lambda: not keepers(tmp_path))


def test_saved_result_is_freed_when_a_client_closes(tmp_path, monkeypatch):
    monkeypatch.setattr("tenure._remote.backend.END_SESSION_TIMEOUT_S", HANG_S)
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=SIX_JOBS) as store:
        for _ in range(10):
            store["job"] = JOB
            with tenure.connect(store.engine.redis_address, timeout=HANG_S) as client:
                assert client.pop("job") == JOB
            await_free_memory(store.engine.state_machine)


def test_saved_results_of_silent_clients_are_freed_when_the_store_is_full(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=SIX_JOBS) as store, contextlib.ExitStack() as open_ones:

        def take_jobs():
            for _ in range(10):
                store["job"] = JOB
                assert (
                    open_ones.enter_context(tenure.connect(store.engine.redis_address, timeout=HANG_S)).pop("job")
                    == JOB
                )

        with pytest.raises(StoreFull):
            take_jobs()
        wait_until(lambda: store.set("job", JOB) is None, ignoring=StoreFull)


def test_short_lived_processes_do_not_accumulate_saved_results(tmp_path):
    """As with cron jobs, no leader lives long enough to sweep old results."""
    for _ in range(6):
        with tenure.open(tmp_path, shared=True, config=SIX_JOBS) as store:
            store["job"] = JOB
            assert store.pop("job") == JOB
