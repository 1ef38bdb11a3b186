"""Rate limits are exact in one process, and within the documented error in several. Connections simulate processes."""

import asyncio
import itertools
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.product_timeouts import ENDLESS_S, OUTAGE
from tests.harness.shortages import no_threads
from tests.harness.speed import took_less
from tests.harness.waiting import HANG_S, wait_until, wait_until_async

import tenure
from tenure._api import codec, codec_python, commands, problems
from tenure._api.activity import activity_of
from tenure._api.backend import Traits
from tenure._api.limits import calls as limit_calls
from tenure._api.limits import counters as limit_counters
from tenure._api.limits import credit as limit_credit
from tenure._api.limits import limiter as limits
from tenure._api.limits import sender as limit_sender
from tenure._api.limits import windows as limit_windows
from tenure._api.limits.credit import MAX_UNITS_PER_PROCESS, RESERVATION_PREFIX, TOTAL_UNITS, Grant
from tenure._api.limits.limiter import Limiter
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure.errors import Closed, InvalidArgument, Timeout

from .programs import run_program

HOUR = 3600
COUNTER = "tenure:limit:3600000:k"

every_mode = pytest.mark.parametrize("exact", [None, False, True])


def units_of(store):
    return store._limiter._credit.grants[-1].units


def with_credit(store):
    wait_until(lambda: store.limit("warm", 10**9, per=HOUR) and units_of(store), "the process gets credit")
    return store


def reservations_in(store):
    return [name for name, *_ in store._backend.query([b"TENURE.LOCKS"], None) if name.startswith(RESERVATION_PREFIX)]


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
    ("exact", "limit", "error"), [(None, 10, 0), (None, 100, 25), (False, 100, 4 * 10), (True, 100, 0)]
)
def test_several_processes_stay_within_the_documented_error(connect, exact, limit, error):
    def passed(store):
        return sum(store.limit("k", limit, per=HOUR, exact=exact).allowed for _ in range(50))

    with ThreadPoolExecutor(8) as pool:
        assert limit <= sum(pool.map(passed, [with_credit(connect()) for _ in range(4)] * 2)) <= limit + error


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


# -------------------------------------------------------------------------------------------------------------- credit


def test_credit_is_shared_equally_and_released(connect, monkeypatch):
    monkeypatch.setattr(limit_credit, "REVIEW_S", 0.05)
    monkeypatch.setattr(limit_credit, "LOCKS_LISTED_PER_S", 1000)
    stores = [with_credit(connect()) for _ in range(5)]

    async def all_units():  # runs on the background thread, for a consistent view
        return [units_of(store) for store in stores]

    def is_equal():
        units = background().run(all_units)
        assert sum(units) <= TOTAL_UNITS
        return all(TOTAL_UNITS // 5 * 3 // 4 <= one <= TOTAL_UNITS // 5 for one in units)

    wait_until(is_equal, "each has a fifth")
    for store in stores[1:]:
        store.close()
    wait_until(
        lambda: units_of(stores[0]) >= MAX_UNITS_PER_PROCESS * 3 // 4, "the last one has about a tenth of a limit"
    )
    monkeypatch.setattr(limit_credit, "IDLE_TIMEOUT_S", 0.1)
    wait_until(lambda: not reservations_in(stores[0]), "the idle process releases its credit")
    assert units_of(stores[0]) == 0


def test_credit_is_renewed_and_lost_credit_is_not_spent(connect, monkeypatch):
    for name, value in {"REVIEW_S": 0.02, "RENEW_S": 0.05}.items():
        monkeypatch.setattr(limit_credit, name, value)
    credit = with_credit(store := connect())._limiter._credit
    until = (grant := credit.grants[-1]).until
    wait_until(lambda: grant.until > until, "it is renewed")
    reservation = credit._reservations[-1]
    store._backend.send(codec.locks.encode(codec.locks.RELEASE, reservation.name, reservation.holder), None)
    wait_until(lambda: grant.units == 0 and units_of(store), "it is replaced by new credit")


def test_credit_works_with_members_that_lack_the_holders_command(connect, monkeypatch):
    monkeypatch.setattr(limit_credit, "holders_command", lambda first, end: [b"TENURE.UNKNOWN"])
    with connect().lock("another lock"):
        assert units_of(with_credit(connect())) == MAX_UNITS_PER_PROCESS


def test_new_credit_is_not_spent_on_a_full_window(store):
    store.increment(COUNTER, 1000, ex=HOUR)
    assert not with_credit(store).limit("k", 1000, per=HOUR)


def test_first_request_with_credit_needs_no_synchronous_write(store):
    with_credit(store)._limiter._sender.queue = lambda window, is_pressing: None
    writes = writes_of(store)
    assert store.limit("k", 1000, per=HOUR) == (True, 999, 0)
    assert writes == []


def test_credit_older_than_one_window_skips_the_counter_read(connect):
    store = with_credit(connect())
    time.sleep(0.1)  # let the credit become older than the window
    store._limiter._sender.ask = None
    assert store.limit("k", 1000, per=0.1)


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
    assert all(with_credit(store).limit("k", 1000, per=HOUR, cost=7) for _ in range(3))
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
    store, before = with_credit(connect()), cluster.leader.snapshot().version
    assert all(store.limit("k", 10**6, per=HOUR) for _ in range(10_000))
    store.close()
    wait_until(lambda: cluster.leader.get(COUNTER) == b"10000", "all are counted")
    assert cluster.leader.snapshot().version - before < 500
    with pytest.raises(Closed):
        store.limit("k", 10**6, per=HOUR)


def test_counts_far_below_the_limit_are_flushed_less_often(cluster, connect):
    store, before = with_credit(connect()), cluster.leader.snapshot().version
    began, requests = time.monotonic(), 0
    for _ in range(120):
        requests += store.limit("k", 10**6, per=HOUR).allowed
        time.sleep(0.005)
    wait_until(lambda: cluster.leader.get(COUNTER) == b"%d" % requests, "all are counted")
    changes = cluster.leader.watch(COUNTER, after=before)
    writes = next(number for number, one in enumerate(changes, 1) if one.json == requests)
    assert writes <= 3 + (time.monotonic() - began) / 0.5
    assert sum(store.limit("k", 2000, per=HOUR).allowed for _ in range(2000)) == 2000 - requests


@pytest.mark.parametrize(("key", "exact"), [("k", None), (b"k", None), ("größe", None), ("k", False)])
def test_compiled_fast_path_matches_the_python_limiter(key, exact, monkeypatch):
    monkeypatch.setattr("tenure._api.limits.refusals.MAX_NOTICES_PER_PERIOD", 0)

    class Idle:
        traits = Traits()
        attach = view = check = lambda self: None

    def outcomes(call, limit, cost, others, unconfirmed, left_s, age_s):
        limiter, calls = Limiter(backend := Idle()), []
        limiter._sender.queue = lambda window, is_pressing: calls.append(is_pressing)
        limiter._sender.hurry = lambda window: calls.append("hurry")
        window = limiter._window((commands.key_bytes(key), 60, False), now := now_s())
        window.others, window.end, window.is_end_known, window.seen_at = others, now + left_s, True, now - age_s
        window.grant = Grant(MAX_UNITS_PER_PROCESS, 0, now + 100 - age_s, 0)
        window.passed.add(unconfirmed, 100)
        window.has_refused = True
        decision = getattr(limiter, call)(key, limit, 60, cost, False, exact)
        state = (window.unconfirmed(), calls, activity_of(backend).limit_refusals.total)
        return decision if decision is None else (type(decision), *decision[:2], round(decision[2], -2)), state

    counts = (-5, 0, 3, 76, 77, 80, 2**63 - 1)
    for case in itertools.product((0, 4, 80, 2**70), (1, 3), counts, (0, 1, 3, 7, 8), (-1, 1000), (-100, 200)):
        assert outcomes("decide_quickly", *case) == outcomes("decide_now", *case), case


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


def test_waiting_requests_share_writes(connect):
    async def passed():
        decisions = await asyncio.gather(*(store.aio.limit(f"k{one % 100}", 5, per=HOUR) for one in range(1000)))
        return sum(map(bool, decisions))

    writes = writes_of(store := connect(), "tenure:limit:")
    assert asyncio.run(passed()) == 500
    assert len(writes) < 100


def test_awaited_limit_times_out_even_if_no_thread_can_start():
    with LocalCluster(2) as cluster, cluster.stores[1].watch("k"):  # the watch keeps the background thread running
        store = cluster.stores[1]
        assert store.limit("small", 5, per=HOUR)
        cluster.kill(2)
        with asyncio.Runner() as runner, no_threads(), pytest.raises(Timeout, match="did not answer in time"):
            runner.run(store.aio.limit("small", 5, per=HOUR, timeout=0.05))


def test_awaited_limit_passes_on_a_signal_handlers_runtime_error(monkeypatch):
    def interrupt(number, frame):
        raise RuntimeError("from the handler")

    monkeypatch.setattr(limits, "in_thread", lambda _: signal.raise_signal(signal.SIGUSR1))
    usual = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with LocalCluster(2) as cluster:
            assert cluster.stores[1].limit("small", 5, per=HOUR)
            cluster.kill(2)
            with pytest.raises(RuntimeError, match="from the handler"):
                asyncio.run(cluster.stores[1].aio.limit("small", 5, per=HOUR, timeout=0.05))
    finally:
        signal.signal(signal.SIGUSR1, usual)


@pytest.mark.speed
def test_only_local_credit_is_spent_without_a_quorum(long_timeouts):
    with LocalCluster(2, redis=True, config=OUTAGE) as cluster:
        store = with_credit(cluster.stores[1])
        assert [bool(store.limit("full", 1, per=HOUR)) for _ in range(2)] == [True, False]
        long_timeouts.undo()
        cluster.kill(2)
        with tenure.connect(cluster.engines[1].redis_address, timeout=ENDLESS_S) as newcomer:
            for one in (store, newcomer):
                assert all(one.limit("k", 50, per=HOUR, timeout=0.05) for _ in range(5))
                for key, limit in (("k", 50), ("small", 5)):
                    began = time.monotonic()
                    with pytest.raises(Timeout):
                        one.limit(key, limit, per=HOUR, timeout=0.05)
                    took_less(time.monotonic() - began, 0.25)
            with pytest.raises(Timeout):
                asyncio.run(store.aio.limit("k", 50, per=HOUR, timeout=0.05))
            assert not store.limit("full", 1, per=HOUR), "a refusal stays"
            cluster.start(2)
            cluster.elect()
            assert store.limit("k", 50, per=HOUR, timeout=HANG_S).remaining <= 44


def test_request_allowed_on_timeout_is_counted_once_when_the_reply_arrives(cluster, connect):
    async def late(request, timeout_s):
        answer = await send(request, timeout_s)
        await wait_until_async(has_passed.is_set)
        return answer

    store, has_passed = connect(), threading.Event()
    send, store._backend.send_async = store._backend.send_async, late
    assert store.limit("k", 100, per=HOUR, timeout=0.05)
    has_passed.set()
    assert store.peek_limit("k", 100, per=HOUR).remaining == 99
    assert cluster.leader[COUNTER] == b"1"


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
    wait_until(lambda: store.limit("k", 10**9, per=HOUR) and len(store._limiter._windows) == 601, "they are dropped")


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
            store.limit("k", 1000, per=3600)
        child = os.fork()
        store.limit("k", 1000, per=3600)
        while int(store.get("tenure:limit:3600000:k", 0)) < 9:
            time.sleep(0.01)
        if child:
            assert os.wait()[1] == 0
    """
    run_program(addresses, program)
    assert cluster.leader[COUNTER] == b"9"


@pytest.mark.parametrize("exact", [None, False])
def test_rejection_flushes_pending_counts(store, exact):
    with_credit(store)._limiter._sender.queue = store._limiter._sender.hurry = lambda *window, **pressing: None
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

    def lose_every_race(window, questions, grant):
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
