"""After a restore or a recovery, holders find out what they have lost before anybody else is granted a lock."""

import asyncio
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.restores import PAUSE_NAME, end_pause_of_locks
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api import problems
from tenure._api.codec import locks
from tenure._services.locks import acquisitions, renewals, restores
from tenure.errors import LockHeld, Timeout

from .jumps import recover, restore

HOUR = 3600
KINDS = {
    "lock": lambda api: api.lock("door", ttl=HOUR),
    "role": lambda api: api.elected("door", ttl=HOUR),
    "permit": lambda api: api.semaphore("door", 1, ttl=HOUR),
    "ephemeral key": lambda api: api.ephemeral("door", b"", ttl=HOUR),
}


@pytest.fixture
def restored(tmp_path):
    """The directory of a restored store that has not started yet."""
    tenure.open(tmp_path / "data").close()
    restore(tmp_path / "data", tmp_path)()
    return tmp_path / "data"


@pytest.fixture
def paused(restored):
    """Like `restored`, but after a first start, and with a pause that even a slow machine does not outlast."""
    with tenure.open(restored) as store:
        assert locks.decode(store._backend.send(locks.encode(locks.RENEW, PAUSE_NAME, 0, HOUR * 1000), HANG_S))
    return restored


@pytest.fixture
def quick_checks(monkeypatch):
    monkeypatch.setattr(renewals, "CHECK_INTERVAL_S", 0.05)


def is_pause(error):
    return isinstance(error, Timeout) and not isinstance(error, LockHeld)


def test_holders_learn_of_their_loss_before_the_pause_ends_by_itself(tmp_path):
    directory, address = tmp_path / "data", free_addresses([1])[1]
    tenure.open(directory).close()
    go_back = restore(directory, tmp_path)
    with tenure.connect(address, timeout=HANG_S) as client, ThreadPoolExecutor(len(KINDS)) as pool:
        with tenure.open(directory, redis=address):
            held = {name: make(client).acquire() for name, make in KINDS.items()}
        go_back()
        began = time.monotonic()
        with tenure.open(directory, redis=address) as store:

            def succeed(name):
                successor = KINDS[name](store).acquire(timeout=HANG_S)
                seen = held[name].lost.is_set(), time.monotonic() - began > 11.9
                successor.release()
                return seen

            assert set(pool.map(succeed, KINDS)) == {(True, True)}
            for one in held.values():
                one.release()


@pytest.mark.parametrize("way", [restore, recover])
@pytest.mark.usefixtures("quick_checks")
def test_lock_that_has_survived_is_renewed_once_and_a_later_one_never(tmp_path, way, monkeypatch):
    directory, address, reads = tmp_path / "data", free_addresses([1])[1], []

    async def counted(*arguments):
        reads.append(await restores.read_last_restore(*arguments))
        return reads[-1]

    def wait_for_checks():
        count = len(reads)
        wait_until(lambda: len(reads) > count + 3)

    monkeypatch.setattr(renewals, "read_last_restore", counted)
    with tenure.connect(address, timeout=HANG_S) as client:
        with tenure.open(directory, redis=address):
            saved = client.lock("saved", ttl=HOUR).acquire()
        go_back = way(directory, tmp_path)
        with tenure.open(directory, redis=address):
            forgotten = client.lock("forgotten", ttl=HOUR).acquire()
        with tenure.open(directory, redis=address, **go_back()) as store:
            assert forgotten.lost.wait(HANG_S)
            wait_until(lambda: saved._own_acquisition().survived_restore)
            with pytest.raises(LockHeld):
                store.lock("saved").acquire(timeout=0)
            end_pause_of_locks(store)
            with client.lock("later", ttl=HOUR) as later:
                expiries = [lock._own_acquisition().expires_at for lock in (saved, later)]
                wait_for_checks()
                assert [lock._own_acquisition().expires_at for lock in (saved, later)] == expiries
            assert not saved.lost.is_set()
            saved.release()
            forgotten.release()


def test_pause_is_no_lock_held_and_outlasts_a_restart(paused):
    async def burst(store):
        async def enter(wait_s):
            async with store.aio.semaphore("crowd", 2, timeout=wait_s):
                pass

        return await asyncio.gather(*(enter(number % 3 / 10) for number in range(30)), return_exceptions=True)

    with tenure.open(paused, shared=True, keeper=False) as store:
        for make in KINDS.values():
            for timeout in (0, 0.05):
                with pytest.raises(Timeout, match="after a restore or a recovery") as caught:
                    make(store).acquire(timeout=timeout)
                assert is_pause(caught.value)
        assert "door" not in store
        assert all(map(is_pause, asyncio.run(burst(store))))


def test_restart_after_the_pause_causes_no_other(restored):
    with tenure.open(restored) as store:
        end_pause_of_locks(store)
    with tenure.open(restored) as store:
        store.lock("door").acquire(timeout=0).release()


def test_problems_are_published_during_the_pause(paused):
    with tenure.open(paused) as store:
        problems.report(store._backend, "lock_lost", b"door", "it was lost", lasting=False)
        wait_until(lambda: problems.list_problems(store._backend))


def test_cache_lock_takes_the_pause_neither_for_a_holder_nor_for_an_outage(paused):
    pytest.importorskip("django")
    from tests.harness.django_caches import cache_over

    with tenure.open(paused) as store, ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
        cache = cache_over(store, fail_open=True, timeout=HANG_S)
        stack.callback(end_pause_of_locks, store)
        patient = cache.lock("door", thread_local=False)
        waiting = pool.submit(patient.acquire)
        with pytest.raises(Timeout, match="after a restore"):
            cache.lock("door").acquire(blocking_timeout=0.7)
        cache.set("key", 1)
        assert cache.get("key") == 1
        stack.close()
        assert waiting.result(HANG_S)
        patient.release()


def test_schedule_waits_for_the_end_of_the_pause_without_an_alarm(paused, caplog):
    has_run, spy = threading.Event(), mock.Mock(wraps=restores.grants_paused)
    with tenure.open(paused) as store, mock.patch.object(acquisitions, "grants_paused", spy):
        store.every(1, name="report")(has_run.set)
        wait_until(lambda: spy.call_count >= 2)
        assert not has_run.is_set()
        end_pause_of_locks(store)
        assert has_run.wait(HANG_S)
    assert "blocked" not in caplog.text
