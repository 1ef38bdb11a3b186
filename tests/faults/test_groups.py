"""Three groups of three members, under three kinds of clients, while leaders are killed and frozen.

The history would not be linearizable if a member answered for a key of another group, if a former leader read without
its lease, or if a forwarded write were sent twice. G6 is a hazard of design 23.
"""

import collections
import contextlib
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from botocore.exceptions import ClientError
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.faults.cluster_clients import CALL_S, FAILURES, cluster_client
from tests.faults.conftest import LONG
from tests.harness.served_groups import ServedGroups, create_table
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until

from tenure.sim.history import Operation
from tenure.sim.linearizability import Verdict, check

GROUPS = range(3)
GET = "return redis.call('GET', KEYS[1])"
ADD = {"UpdateExpression": "ADD n :n", "ExpressionAttributeValues": {":n": {"N": "1"}}, "ReturnValues": "ALL_NEW"}


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("groups")
    with ServedGroups(folder, (3, 3, 3), config=FAILOVER, front_ends=("redis", "dynamodb")) as store:
        for group in GROUPS:
            with contextlib.suppress(ClientError):  # a retry after an election may find that the table exists
                create_table(store.sdk(1, attempts=20), store.name_in(group, "table"))
        yield store


class Clients:
    """Each method increments or reads a counter through one kind of client."""

    def __init__(self, shop, stack):
        self.shop, self.store = shop, stack.enter_context(shop.connect(timeout=2 * CALL_S))
        self.clusters = [stack.enter_context(cluster_client(shop)) for _ in GROUPS]  # one for each thread
        self.sdks = {id: shop.sdk(id, timeout_s=CALL_S) for id in (1, 5, 9)}

    def redis_py(self, key, writes, source):
        cluster = self.clusters[self.shop.group_of(key)]
        if writes:
            return cluster.incr(key)
        return cluster.get(key) if source.random() < 0.5 else cluster.eval(GET, 1, key)

    def connect(self, key, writes, _):
        return self.store.increment(key) if writes else self.store.get(key)

    def boto3(self, key, writes, source):
        sdk = source.choice(list(self.sdks.values()))
        item = {"TableName": self.shop.name_in(self.shop.group_of(key), "table"), "Key": {"id": {"S": key}}}
        if writes:
            return sdk.update_item(**item, **ADD)["Attributes"]["n"]["N"]
        return sdk.get_item(**item, ConsistentRead=True).get("Item", {}).get("n", {}).get("N")


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("rounds", [10 if LONG else 1, pytest.param(20, marks=pytest.mark.release)])
def test_each_key_is_linearizable_while_leaders_are_killed_and_frozen(shop, rounds):
    history, done, is_over = [], collections.Counter(), threading.Event()
    unknown = collections.Counter()
    kinds = ("redis_py", "connect", "boto3")

    def work(kind, group, seed):
        source = random.Random(seed)
        while not is_over.wait(0.01):
            # Rotate keys, because each unknown outcome slows the checker's search for that key.
            counters = (group, kind == "boto3")
            key, writes = shop.name_in(group, f"{rounds}/{unknown[counters] // 8}/"), source.random() < 0.5
            name, begun = f"item {key}" if kind == "boto3" else key, time.monotonic_ns()
            try:
                found = getattr(clients, kind)(key, writes, source)
            except FAILURES:
                if writes:
                    history.append(Operation(seed, "incr", name, 1, None, begun, None, "unknown"))
                    unknown[counters] += 1
                time.sleep(0.1)
                continue
            out = None if found is None else int(found) if writes else str(int(found))
            history.append(Operation(seed, "incr" if writes else "get", name, None, out, begun, time.monotonic_ns()))
            done[kind, group] += 1

    def all_progress():
        wanted = {pair: done[pair] + 8 for pair in itertools.product(kinds, GROUPS)}
        wait_until(lambda: all(done[pair] >= count for pair, count in wanted.items()) or any(w.done() for w in workers))

    with contextlib.ExitStack() as stack:
        clients = Clients(shop, stack)
        pool = stack.enter_context(ThreadPoolExecutor(9))
        stack.callback(is_over.set)
        workers = [pool.submit(work, *pair, seed) for seed, pair in enumerate(itertools.product(kinds, GROUPS))]
        all_progress()
        for number in range(rounds):
            killed, *frozen = (shop.leader_of((number + step) % 3) for step in GROUPS)
            shop.kill(killed)
            list(map(shop.freeze, frozen))
            shop.wait_for_maps()
            all_progress()
            list(map(shop.resume, frozen))  # the old leaders resume with requests queued on their sockets
            shop.start(killed)
            all_progress()
    for worker in workers:
        worker.result()
    report = check(history)
    print(f"{len(history)} operations, {sum(one.status == 'unknown' for one in history)} with an unknown outcome")
    assert report.verdict is Verdict.LINEARIZABLE, report.violation


@pytest.mark.long
def test_g6_quorum_loss_in_one_group_affects_only_its_keys(shop):
    keys = [shop.name_in(group, "lost") for group in GROUPS]
    items = [{"TableName": shop.name_in(group, "table"), "Key": {"id": {"S": "lost"}}} for group in GROUPS]
    survivor = shop.leader_of(0)
    for id in set(shop.groups[0]) - {survivor}:
        shop.kill(id)
    wait_until(lambda: shop.status(survivor)["lease_remaining_ns"] == 0, "the lease has ended")
    options = {"socket_timeout": CALL_S, "retry": Retry(NoBackoff(), 0)}
    with redis.Redis("127.0.0.1", shop.port(survivor, "redis"), **options) as plain, shop.connect() as store:
        other = shop.sdk(4, timeout_s=CALL_S)
        reads = (
            lambda: plain.get(keys[0]),
            lambda: plain.eval(GET, 1, keys[0]),
            lambda: store.get(keys[0], timeout=CALL_S),
            lambda: other.get_item(**items[0], ConsistentRead=True),
        )
        with ThreadPoolExecutor(len(reads)) as pool:
            assert all(isinstance(one.exception(), FAILURES) for one in list(map(pool.submit, reads)))

        with wait_until(
            lambda: redis.RedisCluster("127.0.0.1", shop.port(survivor, "redis")), ignoring=FAILURES
        ) as client:
            for group in (1, 2):
                assert store.increment(keys[group]) == 1
                assert store.run(lambda transaction, key=keys[group]: transaction.get(key)) == b"1"
                assert wait_until(lambda key=keys[group]: client.get(key), ignoring=FAILURES) == b"1"
                assert shop.sdk(survivor, attempts=20).update_item(**items[group], **ADD)["Attributes"]["n"] == {
                    "N": "1"
                }
    shop.start_all(set(shop.groups[0]) - {survivor})
