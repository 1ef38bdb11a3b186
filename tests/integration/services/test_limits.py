"""Rate limits are exact by default, and within the documented error otherwise. Connections simulate processes."""

import asyncio
import enum
import itertools
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from unittest import mock

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import ENDLESS_S, OUTAGE
from tests.harness.shortages import no_threads
from tests.harness.speed import took_less
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api import codec, codec_python, commands, problems
from tenure._api.activity import activity_of
from tenure._api.backend import Traits
from tenure._process.clock import now_s
from tenure._services.limits import calls as limit_calls
from tenure._services.limits import counters as limit_counters
from tenure._services.limits import limiter as limits
from tenure._services.limits import sender as limit_sender
from tenure._services.limits import windows as limit_windows
from tenure._services.limits.limiter import Limiter
from tenure.errors import Closed, InvalidArgument, Timeout

from .programs import run_program

HOUR = 3600
COUNTER = "tenure:limit:3600000:k"

every_mode = pytest.mark.parametrize("exact", [None, False, True])


def writes_of(store, counter=COUNTER):
    """Return a list that collects the store's future writes to the counter."""
    writes, backend = [], store._backend

    def noting(send):
        return lambda request, timeout_s: (
            counter.encode() in request and writes.append(request),
            send(request, timeout_s),
        )[1]

    backend.send, backend.send_async = noting(backend.send), noting(backend.send_async)
    return writes


@every_mode
def test_single_process_allows_exactly_the_limit(store, exact):
    decisions = [store.limit("k", 3, per=HOUR, exact=exact) for _ in range(4)]
    assert [(bool(one), one.remaining) for one in decisions] == [(True, 2), (True, 1), (True, 0), (False, 0)]
    assert decisions[0].retry_after == 0
    assert HOUR - 60 < decisions[-1].retry_after < HOUR + 1
    assert store.ttl(COUNTER) <= HOUR
    assert not store.limit(b"k", 3, per=timedelta(hours=1), exact=exact, timeout=timedelta(seconds=HANG_S))
    assert store.limit("k", 10, per=HOUR, exact=exact), "a raised limit applies at once"
    assert store.limit("k", 3, per=60, exact=exact), "another window length is another limit"
    assert not store.limit("other", 0, per=HOUR, exact=exact)
    assert sum(store.limit("large", 80, per=HOUR, exact=exact).allowed for _ in range(90)) == 80


@every_mode
@pytest.mark.parametrize("sliding", [False, True])
def test_request_is_allowed_once_retry_after_has_elapsed(connect, exact, sliding):
    def ask():
        return store.limit("k", 2, per=per, exact=exact, sliding=sliding)

    store, per = connect(), 0.2
    while decision := ask() and ask() and ask() and ask():
        per *= 2  # the window expired before this machine could fill it
    time.sleep(decision.retry_after)
    assert ask()


@pytest.mark.parametrize(
    ("exact", "limit", "error"), [(None, 10, 0), (None, 100, 0), (False, 100, 4 * 10), (True, 100, 0)]
)
def test_several_processes_stay_within_the_documented_error(connect, exact, limit, error):
    def passed(store):
        return sum(store.limit("k", limit, per=HOUR, exact=exact).allowed for _ in range(50))

    with ThreadPoolExecutor(8) as pool:
        assert limit <= sum(pool.map(passed, [connect() for _ in range(4)] * 2)) <= limit + error


def test_inexact_limit_allows_the_first_request_of_each_process(connect):
    assert [bool(connect().limit("k", 1, per=HOUR, exact=False)) for _ in range(3)] == [True] * 3


@pytest.mark.parametrize("limit", [2, 20])
def test_repeated_rejections_cause_no_writes(store, limit):
    while store.limit("k", limit, per=HOUR):
        pass
    wait_until(lambda: store.get(COUNTER) == b"%d" % limit, "all are counted")
    writes = writes_of(store)
    for _ in range(60):  # long enough for the cached count to go stale
        assert not store.limit("k", limit, per=HOUR)
        time.sleep(0.01)
    assert writes == []


def test_first_request_of_a_process_is_refused_in_a_full_window(store):
    store.increment(COUNTER, 1000, ex=HOUR)
    assert not store.limit("k", 1000, per=HOUR)
    writes = writes_of(store)
    assert not any(store.limit("k", 1000, per=HOUR) for _ in range(100))
    assert writes == []


@pytest.mark.parametrize("options", [{}, {"cost": 50}, {"sliding": True}], ids=str)
def test_lone_caller_does_not_wait_for_the_background_thread(store, options):
    assert store.limit("k", 1000, per=HOUR, **options)
    store._limiter._sender.ask = None
    assert store.limit("k", 1000, per=HOUR, **options)
    assert asyncio.run(store.aio.limit("k", 1000, per=HOUR, **options))


# ----------------------------------------------------------------------------------------------- cost, peek and reset


@every_mode
@pytest.mark.parametrize("unit", [1, 1000])
def test_rejected_request_does_not_consume_its_cost(connect, exact, unit):
    def ask(store, cost):
        return store.limit("k", 10 * unit, per=HOUR, cost=cost * unit, exact=exact)

    stores = [connect() for _ in range(4)]
    with ThreadPoolExecutor(8) as pool:
        assert sum(map(bool, pool.map(ask, stores * 2, [4] * 8))) == 2
    refusal = ask(stores[0], 3)
    assert refusal[:2] == (False, 2 * unit)
    assert HOUR - 60 < refusal.retry_after < HOUR + 1
    assert not ask(stores[0], 11)
    assert [bool(ask(stores[0], 1)) for _ in range(3)] == [True, True, False]


def test_peek_consumes_nothing_and_includes_local_requests(store):
    assert store.peek_limit("k", 1000, per=HOUR) == (True, 1000, 0)
    assert COUNTER not in store
    assert all(store.limit("k", 1000, per=HOUR, cost=7, exact=False) for _ in range(3))
    assert store.peek_limit("k", 1000, per=HOUR) == (True, 979, 0)
    refusal = store.peek_limit("k", 1000, per=HOUR, cost=980)
    assert refusal[:2] == (False, 979)
    assert HOUR - 60 < refusal.retry_after < HOUR + 1
    assert store[COUNTER] == b"21"


@pytest.mark.parametrize(("limit", "sliding"), [(2, False), (30, False), (2, True)])
def test_a_reset_unblocks_every_process(cluster, connect, monkeypatch, limit, sliding):
    monkeypatch.setattr(limits, "MIN_OUTAGE_TIMEOUT_S", HANG_S)  # otherwise a slow read returns the cached rejection
    key = f"{limit} {sliding}"
    stores = [connect(), connect(), cluster.followers[0]]
    for store in stores:
        while store.limit(key, limit, per=1000 * HOUR, sliding=sliding):
            pass
    wait_until(lambda: not any(one._limiter._sender.unsent for one in stores), "all are counted")
    stores[0].reset_limit(key, per=1000 * HOUR)
    assert stores[0].peek_limit(key, limit, per=1000 * HOUR, sliding=sliding).remaining == limit
    cluster.converge()
    time.sleep(limits.MAX_COUNT_AGE_S + 0.1)
    for store in stores[1:]:
        assert store.limit(key, limit, per=1000 * HOUR, sliding=sliding)


def test_reset_also_drops_unsent_counts(store):
    for _ in range(5):
        store.limit("k", 1000, per=HOUR, exact=False)
    store.reset_limit("k", per=HOUR)
    assert store.limit("k", 1000, per=HOUR).remaining == 999
    assert store.peek_limit("k", 1000, per=HOUR).remaining == 999


@every_mode
@pytest.mark.parametrize("limit", [8, 40])
def test_sliding_window_counts_part_of_the_previous_window(connect, monkeypatch, exact, limit):
    def passed_at(hours):
        monkeypatch.setattr(limit_windows, "wall_ms", lambda: int(hours * HOUR * 1000))
        with connect() as store:
            assert hours < 7 or not store.limit("k", 1, per=HOUR, sliding=True), "and the process has seen the counts"
            return sum(store.limit("k", limit, per=HOUR, sliding=True, exact=exact).allowed for _ in range(limit + 2))

    assert passed_at(6.9) == limit
    assert passed_at(7.25) == limit // 4
    assert passed_at(7.75) == limit // 2


def test_pause_before_reading_the_clock_does_not_shorten_a_sliding_window(monkeypatch):
    monkeypatch.setattr(limit_windows, "wall_ms", lambda: int(7.25 * HOUR * 1000))
    resumed = now_s()
    assert limit_windows.Window((b"k", HOUR, True), resumed - 60).end >= resumed + 0.75 * HOUR


# ------------------------------------------------------------------------------------------------------ counter updates


def test_counts_are_batched_and_flushed_on_close(cluster, connect):
    store, before = connect(), cluster.leader.snapshot().version
    assert all(store.limit("k", 10**6, per=HOUR, exact=False) for _ in range(10_000))
    store.close()
    wait_until(lambda: cluster.leader.get(COUNTER) == b"10000", "all are counted")
    assert cluster.leader.snapshot().version - before < 500
    with pytest.raises(Closed):
        store.limit("k", 10**6, per=HOUR)


def test_counts_far_below_the_limit_are_flushed_less_often(cluster, connect):
    store, before = connect(), cluster.leader.snapshot().version
    began, requests = time.monotonic(), 0
    for _ in range(120):
        requests += store.limit("k", 10**6, per=HOUR, exact=False).allowed
        time.sleep(0.005)
    wait_until(lambda: cluster.leader.get(COUNTER) == b"%d" % requests, "all are counted")
    changes = cluster.leader.watch(COUNTER, after=before)
    writes = next(number for number, one in enumerate(changes, 1) if one.json == requests)
    assert writes <= 3 + (time.monotonic() - began) / 0.5
    assert sum(store.limit("k", 2000, per=HOUR, exact=False).allowed for _ in range(2000)) == 2000 - requests


class Action(enum.StrEnum):
    LOGIN = "log\0in"


@pytest.mark.parametrize(
    ("key", "exact"), [("k", None), (b"k", False), ("größe", False), ("k", False), (Action.LOGIN, False)]
)
def test_compiled_fast_path_matches_the_python_limiter(key, exact, monkeypatch):
    monkeypatch.setattr("tenure._services.limits.refusals.MAX_NOTICES_PER_PERIOD", 0)

    class Idle:
        traits = Traits()
        attach = view = check = lambda self: None

    def outcomes(call, limit, cost, others, unconfirmed, left_s, age_s):
        limiter, calls = Limiter(backend := Idle()), []
        limiter._sender.queue = lambda window, is_pressing: calls.append(is_pressing)
        limiter._sender.hurry = lambda window: calls.append("hurry")
        window = limiter._window((commands.key_bytes(key), 60, False), now := now_s())
        window.others, window.end, window.is_end_known, window.seen_at = others, now + left_s, True, now - age_s
        window.passed.add(unconfirmed, 100)
        window.has_refused = True
        decision = getattr(limiter, call)(key, limit, 60, cost, False, exact)
        state = (window.unconfirmed(), calls, activity_of(backend).limit_refusals.total)
        return decision if decision is None else (type(decision), *decision[:2], round(decision[2], -2)), state

    counts = (-5, 0, 3, 76, 77, 80, 2**63 - 1)
    for case in itertools.product((0, 4, 80, 2**70), (1, 3), counts, (0, 1, 3, 7, 8), (-1, 1000), (-100, 200)):
        assert outcomes("decide_quickly", *case) == outcomes("decide_now", *case), case


def test_equal_keys_of_different_types_share_a_limit(store):
    keys = [Action.LOGIN, Action.LOGIN.value, Action.LOGIN.encode()]
    assert [store.limit(key, 1000, per=3600, exact=False).remaining for key in keys * 2] == list(range(999, 993, -1))
    with pytest.raises(InvalidArgument, match="UTF-8"):
        store.limit("\ud800", 1000, per=3600, exact=False)


@pytest.mark.parametrize("tally", [codec.Tally, codec_python.Tally])
def test_tally_add_is_atomic_across_threads(tally):
    def totals(_):
        return list(iter(lambda: shared.add(3, 30_001), 0))

    shared, interval_s = tally(), sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as pool:
            assert sorted(itertools.chain(*pool.map(totals, range(4)))) == list(range(3, 30_001, 3))
    finally:
        sys.setswitchinterval(interval_s)
    assert shared.total == 30_000


def test_a_cancelled_task_does_not_disturb_the_others(store):
    async def passed():
        tasks = [asyncio.create_task(store.aio.limit("k", 20, per=HOUR)) for _ in range(50)]
        await asyncio.sleep(0)
        if tasks[-1].cancel():
            tasks.pop()
        count = sum(one.allowed for one in await asyncio.gather(*tasks))
        assert not await store.aio.limit("k", 20, per=HOUR, exact=True)
        return count

    assert asyncio.run(passed()) == 20


def test_cancelled_writer_hands_over_to_the_waiting_tasks(connect):
    async def passed():
        first, *others = [asyncio.create_task(store.aio.limit("k", 1000, per=HOUR)) for _ in range(20)]
        await asyncio.sleep(0)
        first.cancel()
        return sum(map(bool, await asyncio.gather(*others)))

    store = connect()
    assert asyncio.run(passed()) == 19


def test_threads_with_large_costs_do_not_race_each_other(connect):
    def held_back(request, timeout_s):
        is_writing.set()
        assert may_write.wait(HANG_S)
        return send(request, timeout_s)

    store, is_writing, may_write = connect(), threading.Event(), threading.Event()
    send, store._backend.send = store._backend.send, held_back
    with mock.patch("tenure._services.limits.direct.MAX_BUSY_S", HANG_S), ThreadPoolExecutor(9) as pool:
        first = pool.submit(store.limit, "k", 10, per=HOUR, cost=2)
        assert is_writing.wait(HANG_S)
        others = sum(pool.map(lambda _: store.limit("k", 10, per=HOUR, cost=2).allowed, range(8)))
        may_write.set()
        assert (others, first.result().allowed) == (5, False)


def test_waiting_requests_share_writes(connect):
    async def passed():
        decisions = await asyncio.gather(*(store.aio.limit(f"k{one % 100}", 5, per=HOUR) for one in range(1000)))
        return sum(map(bool, decisions))

    writes = writes_of(store := connect(), "tenure:limit:")
    assert asyncio.run(passed()) == 500
    assert len(writes) < 100


@pytest.mark.parametrize("exact", [None, False])
def test_awaited_limit_times_out_even_if_no_thread_can_start(exact):
    with LocalCluster(2) as cluster, cluster.stores[1].watch("k"):  # the watch keeps the background thread running
        store = cluster.stores[1]
        assert store.limit("small", 5, per=HOUR)
        cluster.kill(2)
        with asyncio.Runner() as runner, no_threads(), pytest.raises(Timeout, match="did not answer in time"):
            runner.run(store.aio.limit("small", 5, per=HOUR, cost=2, exact=exact, timeout=0.05))


def test_awaited_limit_passes_on_a_signal_handlers_runtime_error(monkeypatch):
    def interrupt(number, frame):
        raise RuntimeError("from the handler")

    monkeypatch.setattr(limit_sender, "in_thread", lambda _: signal.raise_signal(signal.SIGUSR1))
    usual = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with LocalCluster(2) as cluster:
            assert cluster.stores[1].limit("small", 5, per=HOUR)
            cluster.kill(2)
            with pytest.raises(RuntimeError, match="from the handler"):
                asyncio.run(cluster.stores[1].aio.limit("small", 5, per=HOUR, cost=2, exact=False, timeout=0.05))
    finally:
        signal.signal(signal.SIGUSR1, usual)


@pytest.mark.speed
def test_nothing_is_allowed_without_a_quorum_unless_the_limit_is_inexact(monkeypatch):
    async def together():
        return await asyncio.gather(*(store.aio.limit("k", 50, per=HOUR) for _ in range(5)), return_exceptions=True)

    with LocalCluster(2, redis=True, config=OUTAGE) as cluster:
        store = cluster.stores[1]
        assert [bool(store.limit("full", 1, per=HOUR)) for _ in range(2)] == [True, False]
        cluster.kill(2)
        with tenure.connect(cluster.engines[1].redis_address, timeout=ENDLESS_S) as newcomer:
            with monkeypatch.context() as patch:
                patch.setattr(limits, "OUTAGE_S", 0.1)
                for one in (store, newcomer):
                    assert all(one.limit("inexact", 50, per=HOUR, exact=False) for _ in range(5))
                    for key, options in (("k", {}), ("k", {"timeout": 0.05}), ("inexact", {"exact": False})):
                        began = time.monotonic()
                        with pytest.raises(Timeout):
                            one.limit(key, 50, per=HOUR, **options)
                        took_less(time.monotonic() - began, 0.3)
                assert [type(error) for error in asyncio.run(together())] == [Timeout] * 5
                assert not store.limit("full", 1, per=HOUR), "a refusal stays"
            cluster.start(2)
            cluster.elect()
            assert store.limit("k", 50, per=HOUR, timeout=HANG_S)


def test_short_timeout_of_the_store_applies_to_limits(monkeypatch):
    monkeypatch.setattr(limits, "OUTAGE_S", ENDLESS_S)
    with tenure.connect(free_addresses([1])[1], timeout=0.1) as store, pytest.raises(Timeout):
        store.limit("k", 5, per=HOUR)


@every_mode
def test_a_damaged_counter_fails_only_its_own_limit(store, exact):
    store[COUNTER] = b"text"
    if exact is False:
        assert store.limit("k", 5, per=HOUR, exact=exact)
    for cost in (1, 2):
        with pytest.raises(InvalidArgument, match="not a number"):
            store.limit("k", 5, per=HOUR, cost=cost, exact=exact)
    assert all(store.limit("other", 5, per=HOUR, exact=exact) for _ in range(5))
    del store[COUNTER]
    assert store.limit("k", 5, per=HOUR, exact=exact)


def test_unexpected_error_reaches_the_caller_and_counting_resumes(connect, caplog, monkeypatch):
    store, reports = connect(), []
    monkeypatch.setattr(problems, "report", lambda backend, kind, *rest, lasting: reports.append(kind))

    def fail(*arguments):
        raise MemoryError

    store._backend.send_async = fail
    assert store.limit("k", 5, per=HOUR, exact=False)
    with pytest.raises(MemoryError):
        store.limit("k", 5, per=HOUR, timeout=HANG_S)
    wait_until(lambda: "cannot update the rate-limit counters" in caplog.text, "it is logged")
    assert reports[0] == "limits_uncounted"
    del store._backend.send_async
    wait_until(lambda: store.get(COUNTER) == b"1", "the count arrives")


def test_expired_windows_are_dropped_from_memory(connect):
    store = connect()
    for number in range(1000):
        store.limit(f"old:{number}", 5, per=0.01, exact=False)
    for number in range(600):
        store.limit(f"new:{number}", 5, per=HOUR, exact=False)
    counters = [f"tenure:limit:3600000:new:{number}" for number in range(600)]  # a scan would conflict with writes
    wait_until(lambda: all(store.get_many(counters)), "more than one batch is counted")
    windows = store._limiter._windows
    wait_until(lambda: store.limit("k", 10**9, per=HOUR, exact=False) and len(windows) == 601, "they are dropped")


def test_full_windows_are_dropped_from_memory(connect, monkeypatch):
    monkeypatch.setattr(limit_sender, "MAX_BATCH_WINDOWS", 4)
    store, numbers = connect(), itertools.count()
    assert store.limit("first", 1, per=0.01)
    windows = store._limiter._windows
    wait_until(lambda: store.limit(str(next(numbers)), 1, per=0.01) and (b"first", 0.01, False) not in windows)


def test_every_call_goes_to_the_store_if_background_threads_are_not_allowed(connect, monkeypatch):
    monkeypatch.setattr(limit_calls, "may_keep_threads", lambda: False)
    store = connect()
    assert store.limit("k", 1000, per=HOUR)
    assert store.limit("k", 1000, per=HOUR, cost=5, exact=False)
    assert store[COUNTER] == b"6"
    assert store.peek_limit("k", 1000, per=HOUR).remaining == 994
    store.reset_limit("k", per=HOUR)
    assert COUNTER not in store
    assert store._limiter is None


@every_mode
def test_limit_rejects_invalid_arguments(connect, exact):
    store = connect()
    assert store.limit("k", 1000, per=1, exact=exact)
    wrong = {
        "limit": (-1, 1.5, True),
        "cost": (0, -1, 1.0, True, 2**63),
        "per": (0, timedelta(0), "1", []),
        "key": (42, "k" * 1001),
    }
    for name, values in wrong.items():
        for value in values:
            with pytest.raises(InvalidArgument, match=f"^{name}: "):
                store.limit(**{"key": "k", "limit": 1000, "per": 1, name: value}, exact=exact)


def test_a_forked_child_counts_only_its_own_requests(cluster, addresses):
    program = """
        for _ in range(7):
            store.limit("k", 1000, per=3600, exact=False)
        child = os.fork()
        store.limit("k", 1000, per=3600, exact=False)
        while int(store.get("tenure:limit:3600000:k", 0)) < 9:
            time.sleep(0.01)
        if child:
            assert os.wait()[1] == 0
    """
    run_program(addresses, program)
    assert cluster.leader[COUNTER] == b"9"


@pytest.mark.parametrize("exact", [None, False])
def test_rejection_flushes_pending_counts(store, exact):
    assert store.limit("warm", 5, per=HOUR)
    store._limiter._sender.queue = store._limiter._sender.hurry = lambda *window, **pressing: None
    while store.limit("k", 95, per=HOUR, exact=exact):
        pass
    assert store[COUNTER] == b"95"
    assert not store.limit("k", 95, per=HOUR, exact=exact)
    assert store.limit("k", 96, per=HOUR, exact=False)
    assert not store.limit("k", 95, per=HOUR, exact=exact)
    assert store[COUNTER] == b"96"


@pytest.mark.parametrize("is_async", [False, True])
def test_counter_contention_times_out_instead_of_being_treated_as_an_outage(connect, monkeypatch, is_async):
    """Replies arrive promptly, but the process keeps losing the race for the counter until its timeout."""

    def lose_every_race(window, questions):
        while any(question.is_open for question in questions):
            yield commands.persist("other")

    store = connect()
    monkeypatch.setattr(limit_counters, "count_by_compare_and_set", lose_every_race)
    assert store.limit("warm", 5, per=HOUR)
    # Postdate each reply, so that a stall on the test machine does not look like an outage.
    monkeypatch.setattr(limit_sender, "now_s", lambda: now_s() + HANG_S / 2)
    assert store.limit("warm", 5, per=HOUR)
    call = partial((store.aio if is_async else store).limit, "k", 40, per=1000 * HOUR, sliding=True, timeout=0.1)
    with pytest.raises(Timeout):
        asyncio.run(call()) if is_async else call()
