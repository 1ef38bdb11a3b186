"""Renewing many locks with one request, and sharing a semaphore, on every kind of store."""

import asyncio
import contextlib
import dataclasses
import math
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.ways import WAYS

import tenure
from tenure._api.codec import locks
from tenure._process.background import background
from tenure._services.locks.renewals import renewals
from tenure.errors import LockHeld

HOUR = 3600
IN_ONE_PROCESS = {"sandbox", "plain sandbox", "memory"}


@pytest.fixture(scope="module", params=WAYS)
def way(request):
    return request.param


@pytest.fixture(scope="module")
def store(way, tmp_path_factory):
    with WAYS[way].open(tmp_path_factory.mktemp("store")) as store:
        yield store


def renew_now(held):
    """Make all of `held` due at the same moment, and wait until each is renewed or lost."""
    before = {(acquisition := one._required_acquisition()): acquisition.valid_until for one in held}

    def make_due():
        for acquisition in before:
            acquisition.renew_at = 0.0
        renewals().request_scan()

    background().post(make_due)
    wait_until(lambda: all(one.valid_until > until or one.is_lost() for one, until in before.items()))


def test_one_request_renews_all_kinds_and_only_the_lost_ones_are_lost(store, monkeypatch):
    check_renewals(store, monkeypatch, is_refused=False)


@pytest.mark.parametrize("way", [way for way in WAYS if way not in IN_ONE_PROCESS], indirect=True)
def test_locks_are_renewed_singly_if_the_leader_refuses_batches(store, monkeypatch):
    reject_batched_renewals(monkeypatch, store._groups.owner_of_name("{holds}"))
    check_renewals(store, monkeypatch, is_refused=True)


def reject_batched_renewals(monkeypatch, backend):
    """Turn each request to renew many locks into one that the store rejects as malformed."""

    def garble(request):
        return locks.encode(locks.RENEW_MANY, b"", 0) if locks.kind_of(request) == locks.RENEW_MANY else request

    for method in ("send", "send_async"):
        send = getattr(backend, method)
        monkeypatch.setattr(backend, method, lambda request, *rest, send=send: send(garble(request), *rest))


def check_renewals(store, monkeypatch, *, is_refused):
    backend, kinds = store._groups.owner_of_name("{holds}"), []
    send = backend.send_async
    monkeypatch.setattr(backend, "send_async", lambda one, *rest: kinds.append(locks.kind_of(one)) or send(one, *rest))
    with contextlib.ExitStack() as stack:
        keys = [store.ephemeral(f"{{holds}}/{number}", b"up", ttl=HOUR + 0.001).acquire() for number in range(9)]
        name = "{holds}" + "refused" * is_refused  # the other test's revoked lock lasts until its TTL ends
        others = [store.lock(name, ttl=HOUR), store.elected(name, ttl=HOUR)]
        held = keys + [one.acquire() for one in (*others, store.semaphore(name, 1, ttl=HOUR))]
        for one in held:
            stack.callback(one.release)
        kinds.clear()
        renew_now(held)
        expected = (len(held) - 1, len(held)) if is_refused else (1, 0)
        assert (kinds.count(locks.RENEW_MANY), kinds.count(locks.RENEW)) == expected
        store.delete("{holds}/0", "{holds}/4")
        store.set("{holds}/5", b"replaced")
        assert held[9].revoke(held[9].token)
        renew_now(held)
        assert [number for number, one in enumerate(held) if one.lost.is_set()] == [0, 4, 5, 9]
        assert (store.get("{holds}/8"), store.ttl("{holds}/5")) == (b"up", math.inf)
    store.delete("{holds}/5")


@pytest.mark.parametrize("kind", ["member", "worker", "connection"])
def test_batch_that_exceeds_max_unit_bytes_is_split(tmp_path, kind):
    config = dataclasses.replace(STABLE, max_unit_bytes=2 << 10)
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(tenure.open(tmp_path, shared=kind == "worker", redis="127.0.0.1:0", config=config))
        if kind == "connection":
            store = stack.enter_context(tenure.connect(store.engine.redis_address, timeout=HANG_S))
        held = [stack.enter_context(store.ephemeral(f"{number:0100}", b"up", ttl=HOUR)) for number in range(60)]
        renew_now(held)
        assert not any(one.lost.is_set() for one in held)


def test_tasks_fill_a_semaphore_and_never_exceed_it(store):
    inside, sizes = set(), []

    async def work(semaphore, full):
        async with semaphore as permit:
            inside.add(permit.token)
            await full.wait()
            sizes.append(len(inside))
            await full.wait()
            inside.remove(permit.token)

    async def main():
        semaphore, full = store.aio.semaphore("{holds}tasks", 3, ttl=HOUR, timeout=HANG_S), asyncio.Barrier(3)
        await asyncio.gather(*(work(semaphore, full) for _ in range(30)))
        return await semaphore.owners()

    assert (asyncio.run(main()), max(sizes)) == ([], 3)


def test_threads_wait_for_a_full_semaphore_within_their_timeout(store):
    semaphore = store.semaphore("{holds}threads", 2, ttl=HOUR)
    with ThreadPoolExecutor(1) as pool, semaphore:
        with semaphore:
            for timeout in (0, 0.05):
                with pytest.raises(LockHeld, match="is full"):
                    semaphore.acquire(timeout=timeout)
            waiter = pool.submit(semaphore.acquire, timeout=HANG_S)
        waiter.result().release()
    assert semaphore.owners() == []
