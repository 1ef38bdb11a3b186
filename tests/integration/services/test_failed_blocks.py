"""Work that outlives a failed block learns that its lock is gone, and a short timeout survives an election."""

import asyncio
import contextlib

import pytest
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._services.locks import acquisitions
from tenure.errors import Timeout
from tenure.testing import Sandbox

HOLDS = {
    "lock": lambda store: store.lock("job"),
    "role": lambda store: store.elected("job"),
    "permit": lambda store: store.semaphore("job", 1),
    "key": lambda store: store.ephemeral("job", b"up"),
}
every_hold = pytest.mark.parametrize("make", HOLDS.values(), ids=HOLDS)


@every_hold
def test_only_a_block_that_raises_sets_lost(make, caplog):
    hold = make(Sandbox().store)
    with contextlib.suppress(KeyError), hold as failed:
        raise KeyError
    with hold as finished:
        assert not finished.lost.is_set()
    assert (failed.lost.is_set(), finished.lost.is_set(), caplog.text) == (True, False, "")


@every_hold
def test_task_that_outlives_a_cancelled_block_is_woken_by_lost(make):
    async def main():
        with contextlib.suppress(TimeoutError):
            async with make(Sandbox().store.aio) as held, asyncio.timeout(0):
                work = asyncio.create_task(held.lost.wait())
                await asyncio.shield(work)
        return await asyncio.wait_for(work, HANG_S)

    assert asyncio.run(main())


def test_failed_inner_block_leaves_the_lock_to_the_outer_one():
    lock = Sandbox().store.lock("job")
    with lock as held:
        with contextlib.suppress(KeyError), lock:
            raise KeyError
        assert not held.lost.is_set()


def test_block_whose_exit_is_interrupted_sets_lost(monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    lock = Sandbox().store.lock("job", ttl=3600)
    monkeypatch.setattr(type(lock), "_end_entry", interrupt)
    with contextlib.suppress(KeyboardInterrupt), lock as held:
        pass
    wait_until(lambda: lock.owner() is None, "the background thread releases the lock")
    assert held.lost.is_set()


@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize(
    ("election_s", "call_s", "timeout_s", "allowed_s"), [(6, 60, 0, 13), (6, 4, 0.1, 4), (1, 60, 0, 3)]
)
def test_short_timeout_gives_the_group_time_for_an_election_but_no_more_than_the_stores_timeout(
    tmp_path, monkeypatch, shared, election_s, call_s, timeout_s, allowed_s
):
    def refuse(backend, request, timeout_s):
        given.append(timeout_s)
        raise Timeout("there is no leader")

    config, given = tenure.Config(election_timeout_s=election_s, call_timeout_s=call_s), []
    monkeypatch.setattr(acquisitions, "GRACE_S", 1.0)
    with tenure.open(tmp_path, shared=shared, config=config) as store, monkeypatch.context() as outage:
        outage.setattr(acquisitions, "now_s", lambda now=acquisitions.now_s(): now)  # noqa: B008
        outage.setattr(type(store._backend), "send", refuse)
        with pytest.raises(Timeout):
            store.lock("job", timeout=timeout_s).acquire()
    assert given[0] == pytest.approx(allowed_s)
