"""The requests that the background thread sends for a lock: renewals, cancellations and releases."""

import asyncio
from unittest import mock

import pytest
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.codec import locks
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._services.locks.renewal_batches import renew
from tenure.errors import MemberFailed, Timeout

HOUR = 3600


@pytest.fixture
def store(tmp_path):
    with tenure.open(tmp_path) as opened:
        yield opened


@pytest.mark.parametrize("count", [1, 2])
def test_lock_that_is_renewed_with_a_late_reply_ends_here_no_later_than_in_the_group(store, monkeypatch, count):
    send, arrivals = store._backend.send_async, []

    async def reply_late(request, timeout_s):
        arrivals.append(now_s())
        answer = await send(request, timeout_s)
        await asyncio.sleep(0.01)
        return answer

    held = [store.lock(f"lock {number}", ttl=HOUR).acquire() for number in range(count)]
    before = {(acquisition := lock._required_acquisition()): acquisition.valid_until for lock in held}
    monkeypatch.setattr(store._backend, "send_async", reply_late)
    background().start(lambda: renew(list(before)))
    wait_until(lambda: all(acquisition.valid_until > until for acquisition, until in before.items()))
    for acquisition in before:
        assert acquisition.valid_until <= arrivals[-1] + acquisition.options.safe_ttl_s
    for lock in held:
        lock.release()


def test_cancellation_gets_no_permit_of_a_full_semaphore(store):
    """A store that closes cancels its waits with a request that holds a free lock for a moment."""
    semaphore = store.semaphore("pool", 1, ttl=HOUR)
    with semaphore as permit:
        cancellation = permit._required_acquisition().cancellation_request()
    with semaphore:
        assert locks.decode(store._backend.send(cancellation, HANG_S)) == 0


def test_locks_are_still_released_after_a_release_has_outlasted_a_failure_of_the_member(store, monkeypatch):
    send, failures = store._backend.send_async, [MemberFailed("the disk was full for a moment")]

    async def fail_once(request, timeout_s):
        if failures:
            raise failures.pop()
        return await send(request, timeout_s)

    held = [store.lock(name, ttl=HOUR).acquire() for name in ("first", "second")]
    monkeypatch.setattr(store._backend, "send_async", fail_once)
    for lock in held:
        with mock.patch.object(store._backend, "send", side_effect=Timeout("no answer")):
            lock.release()  # leaves the request to the background thread
        wait_until(lambda lock=lock: lock.owner() is None)
    assert failures == []
