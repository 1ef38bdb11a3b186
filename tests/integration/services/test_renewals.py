"""A process with many locks: what its renewals cost, and what happens if they fall behind."""

import asyncio
import contextlib
import math
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import HANG_S, wait_until

from tenure._api.codec import locks
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._services.locks import backlog, renewal_batches, renewals
from tenure.errors import LockHeld, Timeout
from tenure.testing import Sandbox

HOUR = 3600


def test_short_lock_is_renewed_without_a_scan_of_the_others(monkeypatch):
    store, keeper, scans = Sandbox().store, renewals.Renewals(), []  # other tests' locks cause scans of their own
    scan = keeper._scan
    monkeypatch.setattr(keeper, "_scan", lambda until: scans.append(until) or scan(until))
    monkeypatch.setattr("tenure._services.locks.lock.renewals", lambda: keeper)
    monkeypatch.setattr("tenure._services.locks.acquisitions.RENEWALS_PER_TTL", int(100 * HANG_S))
    with monkeypatch.context() as rare_scans, store.lock("long", ttl=10_000 * HOUR):
        wait_until(lambda: scans)
        rare_scans.setattr(renewals, "MAX_SCAN_INTERVAL_S", HOUR)
        wait_until(lambda: now_s() + HOUR / 2 < keeper._next_scan_at < math.inf or keeper.request_scan())
        scans.clear()
        for _ in range(3):
            with store.lock("short", ttl=HANG_S) as short:
                acquisition = short._own_acquisition()
                for _ in range(2):
                    wait_until(lambda one=acquisition, until=acquisition.valid_until: one.valid_until > until)
        assert len(scans) <= 1  # the last one that this test has requested
    keeper.request_scan()


def test_batches_respect_the_limits_and_do_not_mix_ttls():
    store = Sandbox().store
    with contextlib.ExitStack() as stack:
        names = [(f"{number}", HOUR) for number in range(600)] + [(f"{number:1000}", 2 * HOUR) for number in range(60)]
        held = [stack.enter_context(store.lock(name, ttl=ttl))._own_acquisition() for name, ttl in names]
        batches = list(renewal_batches.batches_of(held))
        assert list(map(len, batches)) == [500, 100, 48, 12]
        for batch in batches:
            assert locks.decode(store._backend.send(renewal_batches.request_for(batch), None)) == len(batch)


@pytest.mark.parametrize("has_many", [True, False])
def test_new_acquisitions_wait_while_many_locks_are_behind_with_their_renewals(monkeypatch, has_many):
    store, other, is_stuck, goes_on = Sandbox().store, Sandbox().store, threading.Event(), threading.Event()
    send = store._backend.send_async

    async def send_slowly(request, timeout_s):
        while locks.kind_of(request) == locks.RENEW and not goes_on.is_set():
            is_stuck.set()
            await asyncio.sleep(0.001)
        return await send(request, timeout_s)

    monkeypatch.setattr(store._backend, "send_async", send_slowly)
    monkeypatch.setattr(backlog, "MANY_LOCKS", 1 if has_many else 1000)
    with ThreadPoolExecutor(1) as pool, store.lock("old", ttl=HOUR) as old, contextlib.ExitStack() as stack:
        stack.callback(goes_on.set)
        old._own_acquisition().valid_until, old._own_acquisition().renew_at = now_s() + HOUR / 3, 0.0
        renewals.renewals().request_scan()
        assert is_stuck.wait(HANG_S)
        other.lock("elsewhere").acquire(timeout=0).release()
        for attempt in (
            lambda: store.ephemeral("new", b"").acquire(timeout=0.01),
            lambda: store.semaphore("new", 1).acquire(timeout=0),
            lambda: asyncio.run(store.aio.lock("new").acquire(timeout=0.01)),
            lambda: asyncio.run(store.aio.semaphore("new", 1).acquire(timeout=0)),
        )[: 4 * has_many]:
            with pytest.raises(Timeout, match="behind with renewing") as caught:
                attempt()
            assert not isinstance(caught.value, LockHeld)
        waiter = pool.submit(store.lock("new").acquire, timeout=HANG_S)
        if has_many:
            wait_until(lambda: renewals.renewals().backlog._notifier._wakers)
            goes_on.set()
        waiter.result().release()


def test_only_a_few_large_batches_are_sent_at_a_time(monkeypatch):
    store, sending, counts = Sandbox().store, set(), []
    send = store._backend.send_async

    async def send_slowly(request, timeout_s):
        sending.add(request)
        counts.append(len(sending))
        await asyncio.sleep(0)
        sending.remove(request)
        return await send(request, timeout_s)

    def make_due():
        for acquisition in held:
            acquisition.renew_at = 0.0
        renewals.renewals().request_scan()

    monkeypatch.setattr(renewal_batches, "MAX_BATCH_LOCKS", backlog.LARGE_BATCH_LOCKS)
    monkeypatch.setattr(store._backend, "send_async", send_slowly)
    with contextlib.ExitStack() as stack:
        names = map(str, range(backlog.MANY_LOCKS))
        held = [stack.enter_context(store.lock(name, ttl=HOUR))._own_acquisition() for name in names]
        latest = max(acquisition.valid_until for acquisition in held)
        background().post(make_due)
        wait_until(lambda: all(acquisition.valid_until > latest for acquisition in held))
    assert (len(counts), max(counts)) == (25, backlog.MAX_LARGE_BATCHES)
