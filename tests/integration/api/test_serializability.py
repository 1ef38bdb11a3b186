"""Local and remote transactions stay strictly serializable across leader changes and restarts."""

import math
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.serializability import Transaction, check_serializable
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.errors import Refused, TenureError


def done(number, began, ended, reads=None, appends=""):
    return Transaction(number, began, ended, reads or {}, set(appends))


@pytest.mark.parametrize(
    ("history", "final", "result"),
    [
        ([done(1, 0, 1, {"a": ()}, "a"), done(2, 2, 3, {"a": (1,)}, "a")], {"a": (1, 2)}, None),
        ([done(1, 0, 5, {"a": ()}, "a"), done(2, 1, 4, {"a": ()}, "a")], {"a": (1, 2)}, "->"),  # a lost update
        ([done(1, 0, 5, {"a": ()}, "b"), done(2, 1, 4, {"b": ()}, "a")], {"a": (2,), "b": (1,)}, "->"),  # write skew
        ([done(1, 0, 1, {}, "a"), done(2, 2, 3, {"a": ()})], {"a": (1,)}, "->"),  # a stale read
        ([done(1, 0, 3, {}, "a"), done(2, 2, 4, {"a": ()})], {"a": (1,)}, None),
        ([done(1, 0, 1, {}, "ab")], {"a": (1,), "b": ()}, "in part"),
        ([done(1, 0, 1, {}, "a")], {"a": (1, 1)}, "twice"),
        ([done(1, 0, 1, {}, "a")], {"a": ()}, "lost"),
        ([Transaction(1, 0, appends={"a"})], {"a": ()}, None),
        ([done(1, 0, 1, {}, "a"), done(2, 0, 1, {"a": (3,)})], {"a": (1,)}, "saw"),
    ],
)
def test_checker_detects_known_anomalies(history, final, result):
    found = check_serializable(history, final)
    assert found is None if result is None else result in found


def listed(value: bytes | None) -> tuple[int, ...]:
    return tuple(map(int, (value or b"").split()))


def work(store, numbers, history, over, seed):
    rng = random.Random(seed)
    while not over.is_set():
        one = Transaction(next(numbers))

        def attempt(transaction, one=one):
            one.reads, one.appends = {}, set()
            keys = rng.sample("abcdefgh", rng.randrange(1, 4))
            for key in keys:
                one.reads[key] = listed(transaction.get(key))
            if rng.random() < 0.3:
                one.reads |= {key.decode(): listed(value) for key, value in transaction.items("c", stop="f")}
            for key in keys[: rng.randrange(0, 3)]:
                one.appends.add(key)
                transaction[key] = b" ".join(b"%d" % number for number in (*one.reads[key], one.number))

        one.began = time.monotonic()
        try:
            store().run(attempt)
        except Refused:
            continue  # definitely not committed
        except TenureError:
            history.append(one)
        else:
            one.ended = time.monotonic()
            history.append(one)


def test_the_history_is_strictly_serializable():
    numbers, history, over = iter(range(1, 10**9)), [], threading.Event()

    def commits():
        return sum(bool(one.appends) and one.ended < math.inf for one in history.copy())

    def wait_for_more():
        goal = commits() + 100
        wait_until(lambda: commits() >= goal or any(one.done() for one in working))

    with LocalCluster(3, redis=True, config=SHORT_PROMISES) as cluster:
        addresses = [engine.redis_address for engine in cluster.engines.values()]
        rng = random.Random(1)
        with tenure.connect(addresses, timeout=HANG_S) as remote, ThreadPoolExecutor(8) as pool:
            stores = [lambda: rng.choice(list(cluster.stores.values()))] * 6 + [lambda: remote] * 2
            working = [pool.submit(work, store, numbers, history, over, seed) for seed, store in enumerate(stores)]
            try:
                for turn in range(4):
                    wait_for_more()
                    leader = cluster.leader_id()
                    if turn % 2:
                        cluster.stop(leader, graceful=turn == 1)
                        cluster.elect()
                        cluster.start(leader)
                    else:
                        others = [id for id in cluster.engines if id != leader]
                        cluster.engines[leader].transfer_leadership(others[0])
                wait_for_more()
            finally:
                over.set()
            for one in working:
                one.result()
        final = {key.decode(): listed(value) for key, value in cluster.leader.items()}
    assert sum(len(order) for order in final.values()) >= 500
    assert check_serializable(history, final) is None
