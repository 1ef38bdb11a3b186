"""Rate limit guarantees with real worker processes: bursts, steady traffic, recycling and signals."""

import json

import pytest
from tests.harness.speed import fast_enough
from tests.harness.waiting import HANG_S

from .programs import run_program

WORKERS = """
        import json, multiprocessing
        context = multiprocessing.get_context("fork")

        def in_workers(count, work, rounds=1):
            '''The results of `work(barrier)` in `count` processes. In each round, new processes replace them.'''
            def worker():
                results.put(work(barrier))

            def recycle():
                for _ in range(rounds):
                    (process := context.Process(target=worker)).start()
                    process.join()

            results, barrier = context.SimpleQueue(), context.Barrier(count)
            places = [context.Process(target=recycle) for _ in range(count)]
            for place in places:
                place.start()
            found = [results.get() for _ in range(count * rounds)]
            for place in places:
                place.join()
            return found
"""


def printed_by(addresses, body):
    return json.loads(run_program(addresses, WORKERS + body))


def test_small_limit_is_exact_across_eight_workers(addresses):
    body = """
        def work(barrier):
            barrier.wait()
            return sum(store.limit("login", 5, per=3600).allowed for _ in range(4))

        print(sum(in_workers(8, work)))
    """
    assert printed_by(addresses, body) == 5


def test_burst_from_twelve_workers_gets_exactly_the_limit(addresses):
    body = """
        def work(barrier):
            barrier.wait()
            return sum(store.limit("k", 1000, per=3600).allowed for _ in range(400))

        print(sum(in_workers(12, work)))
    """
    assert printed_by(addresses, body) == 1000


def test_recycled_workers_get_no_extra_allowance_in_a_full_window(addresses):
    body = """
        def work(barrier):
            return sum(store.limit("k", 1000, per=3600).allowed for _ in range(100))

        print(sum(in_workers(12, work, rounds=4)))
    """
    assert printed_by(addresses, body) == 1000


@pytest.mark.long
@pytest.mark.speed
@pytest.mark.parametrize("sliding", [False, True])
def test_steady_traffic_gets_at_least_90_percent_of_its_allowance(addresses, sliding):
    """Twelve workers send up to 360 requests per second against each of two limits, 100 and 500."""
    body = f"""
        def work(barrier):
            barrier.wait()
            began, over, under = time.monotonic(), 0, 0
            for _ in range(120):
                time.sleep(1 / 30)
                over += store.limit("over", 100, per=1, sliding={sliding}).allowed
                under += store.limit("under", 500, per=1, sliding={sliding}).allowed
            return began, time.monotonic(), over, under

        print(json.dumps(list(zip(*in_workers(12, work)))))
    """
    began, ended, over, under = printed_by(addresses, body)
    assert sum(under) >= 0.9 * 12 * 120
    assert sum(over) <= (int(max(ended) - min(began)) + 2) * 100  # the first and the last window may be partial
    fast_enough(sum(over) >= 4 * 90, f"only {sum(over)} requests passed in four seconds")


def test_exit_flushes_counts(cluster, addresses):
    body = """
        print(sum(store.limit("k", 10**6, per=3600, exact=False).allowed for _ in range(77)))
    """
    assert printed_by(addresses, body) == 77
    assert cluster.leader["tenure:limit:3600000:k"] == b"77"


@pytest.mark.parametrize(("limit", "cost", "exact"), [(10_000, 900, False), (3, 1, None)])
@pytest.mark.parametrize("handler", ["raise KeyboardInterrupt", "passed.append(call().allowed)"])
def test_limit_holds_when_a_signal_handler_interrupts_at_any_point(addresses, handler, limit, cost, exact):
    """Covers a key's first call, a later call, and a rejected call."""
    body = f"""
        import itertools, sys, threading

        def with_handler_at(place, call, passed):
            places = itertools.count()

            def profile(frame, event, argument):
                if event in ("call", "c_return") and next(places) == place:
                    {handler}

            try:
                sys.setprofile(profile)
                decision = call()
                sys.setprofile(None)
                passed.append(decision.allowed)
            except KeyboardInterrupt:
                sys.setprofile(None)
            return next(places) > place

        store.limit('warm', 5, per=60)
        def call(cost={cost}):
            return store.limit(f"{{stage}} {{place}}", {limit}, per=3600, cost=cost, exact={exact}, timeout={HANG_S})

        for stage, before in enumerate((0, 1, {limit})):
            for place in itertools.count():
                assert not before or call(before)
                was_reached = with_handler_at(place, call, passed := [])
                if (left := {limit} - before - {cost} * sum(passed)) > {cost}:  # an interrupted request may count
                    (other := threading.Thread(target=lambda: passed.append(call(left - {cost})))).start()
                    other.join()
                    assert passed[-1], (stage, place)
                assert left >= 0 and not call({cost} + 1), (stage, place)
                if not was_reached:
                    break
        print(0)
    """
    printed_by(addresses, body)
