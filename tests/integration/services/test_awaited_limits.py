"""An awaited limit without a timeout gives up only if the group is silent while the event loop is listening."""

import asyncio
import contextvars
import gc
import logging
import time
import weakref

import pytest
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.waiting import HANG_S

import tenure
from tenure._api import commands
from tenure._services.limits import direct, limiter
from tenure._services.limits.silence import Silence
from tenure.errors import InvalidArgument, Timeout

HOUR = 3600
OUTAGE_S = 2.0  # the real value


@pytest.fixture(autouse=True)
def real_outage_limit(long_timeouts):
    long_timeouts.setattr(limiter, "OUTAGE_S", OUTAGE_S)


def gather(*calls):
    async def together():
        return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(together())


def test_blocked_event_loop_makes_no_request_time_out(store):
    async def block():
        time.sleep(1.1 * OUTAGE_S)  # noqa: ASYNC251

    assert store.limit("ready", 1, per=HOUR, timeout=HANG_S)
    requests = [store.aio.limit("k", 20, per=HOUR) for _ in range(50)]
    # With another write ahead of them, even the first request is sent only after the loop has been blocked.
    _, *decisions, _ = gather(store.aio.set("other", b""), *requests, block())
    assert [decision.allowed for decision in decisions] == [True] * 20 + [False] * 30


def test_long_queue_does_not_time_out_while_a_slow_group_keeps_answering(connect, monkeypatch):
    async def send_slowly(request, timeout_s):
        await asyncio.sleep(OUTAGE_S / 10)
        return await send(request, timeout_s)

    store = connect()
    send = store._backend.send_async
    monkeypatch.setattr(store._backend, "send_async", send_slowly)
    monkeypatch.setattr(direct, "MAX_BATCH_WINDOWS", 1)
    decisions = gather(*(store.aio.limit("k", 100, per=HOUR) for _ in range(15)))
    assert [decision.remaining for decision in decisions] == list(range(99, 84, -1))


@pytest.mark.parametrize("is_loop_busy", [False, True])
def test_outage_ends_every_wait_and_names_its_cause(long_timeouts, is_loop_busy):
    async def ask():
        calls = asyncio.gather(*(store.aio.limit("k", 5, per=HOUR) for _ in range(3)), return_exceptions=True)
        while is_loop_busy and not calls.done():
            time.sleep(0.1)  # noqa: ASYNC251
            await asyncio.sleep(0)
        return await calls

    long_timeouts.setattr(limiter, "OUTAGE_S", 0.5)
    long_timeouts.setattr(direct, "MAX_WRITE_S", ENDLESS_S)
    long_timeouts.setattr("tenure._remote.route.RECENT_FAILURE_S", ENDLESS_S)
    with tenure.connect(free_addresses([1])[1], timeout=ENDLESS_S) as store:
        errors = asyncio.run(ask())
    assert [type(error) for error in errors] == [Timeout] * 3
    assert "refused" in str(errors[0])


def test_outage_after_answered_requests_ends_the_wait_on_every_event_loop(connect, long_timeouts):
    async def ask():
        assert await store.aio.limit("k", 5, per=HOUR, timeout=HANG_S)
        with long_timeouts.context() as patch:
            patch.setattr(store._backend, "send_async", lambda *_: asyncio.sleep(0, answer))
            assert await store.aio.limit("k", 5, per=HOUR)
            patch.setattr(store._backend, "send_async", lambda *_: asyncio.Event().wait())
            for _ in range(2):
                with pytest.raises(Timeout):
                    await asyncio.wait_for(store.aio.limit("k", 5, per=HOUR), HANG_S)

    long_timeouts.setattr(limiter, "OUTAGE_S", 0.1)
    store = connect()
    answer = store._backend.send(commands.count([(b"other", 1, 1000)]), HANG_S)
    for _ in range(2):
        asyncio.run(ask())


def test_closed_event_loop_is_freed_without_a_garbage_collection():
    async def wait_once():
        silence = Silence(loop := asyncio.get_running_loop(), HOUR)
        silence.watch(print)
        silence.forget(print)
        return weakref.ref(loop)

    gc.disable()
    try:
        assert asyncio.run(wait_once())() is None
    finally:
        gc.enable()


def test_finished_request_leaves_its_context_to_be_freed(connect, long_timeouts):
    async def handle():
        request.set(body := asyncio.Event())
        assert await store.aio.limit("k", 5, per=HOUR)
        return weakref.ref(body)

    async def serve():
        assert await store.aio.limit("k", 5, per=HOUR, timeout=HANG_S)  # connects
        body = await asyncio.create_task(handle())
        await asyncio.sleep(0)
        gc.collect()
        return body()

    async def send(request, timeout_s):
        return store._backend.send(request, timeout_s)

    long_timeouts.setattr(limiter, "OUTAGE_S", HANG_S)
    store, request = connect(), contextvars.ContextVar[asyncio.Event]("request")
    long_timeouts.setattr(store._backend, "send_async", send)
    assert asyncio.run(serve()) is None


def test_request_without_a_timeout_gives_up_behind_a_write_with_a_long_one(long_timeouts):
    async def ask():
        writer = asyncio.create_task(store.aio.limit("k", 5, per=HOUR, timeout=ENDLESS_S))
        await asyncio.sleep(0)
        with pytest.raises(Timeout):
            await store.aio.limit("k", 5, per=HOUR)
        assert writer.cancel()

    long_timeouts.setattr(limiter, "OUTAGE_S", 0.1)
    with tenure.connect(free_addresses([1])[1]) as store:
        asyncio.run(ask())


def test_shared_write_outlasts_the_silence_for_a_request_with_a_long_timeout(connect, long_timeouts):
    async def send_late(request, timeout_s):
        await asyncio.sleep(0.5)
        return await send(request, timeout_s)

    long_timeouts.setattr(limiter, "OUTAGE_S", 0.1)
    store = connect()
    send = store._backend.send_async
    long_timeouts.setattr(store._backend, "send_async", send_late)

    async def ask():
        first = asyncio.create_task(store.aio.limit("k", 5, per=HOUR))
        others = [asyncio.create_task(store.aio.limit("k", 5, per=HOUR, timeout=s)) for s in (None, HANG_S)]
        await asyncio.sleep(0)
        first.cancel()  # the others now share a write
        return await asyncio.gather(*others, return_exceptions=True)

    impatient, patient = asyncio.run(ask())
    assert (type(impatient), patient.allowed) == (Timeout, True)


@pytest.mark.parametrize("wrong", [{"key": "k" * 1001}, {"per": 0}], ids=["key", "per"])
@pytest.mark.parametrize("sliding", [False, True])
def test_bad_argument_fails_only_its_own_call_and_raises_no_alarm(connect, long_timeouts, caplog, wrong, sliding):
    long_timeouts.setattr(limiter, "OUTAGE_S", HANG_S)
    store, right = connect(), {"key": "k", "limit": 5, "per": HOUR, "sliding": sliding}
    with pytest.raises(InvalidArgument):
        store.limit(**right | wrong)
    results = gather(*(store.aio.limit(**arguments) for arguments in (right | wrong, right, right | wrong, right)))
    gc.collect()  # asyncio reports a crashed task when it is freed
    assert [type(result) for result in results] == [InvalidArgument, tenure.Decision] * 2
    names = {record.name for record in caplog.records if record.levelno >= logging.WARNING}
    assert not names & {"asyncio", "tenure.limits"}
