"""Which reads add a log entry while a key is overdue: expired by the clock, but not yet according to the log."""

import asyncio
import contextlib
import dataclasses
import http.client
import json
from types import SimpleNamespace
from unittest import mock

import pytest
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Wire
from tests.integration.store.awaited import Awaited
from tests.integration.store.ways import WAYS

import tenure
from tenure._api.codec import UNDECIDED, pin
from tenure._api.databases import Database
from tenure.adapters import dynamodb
from tenure.adapters.dynamodb.service import Service
from tenure.adapters.space import OWN, StoreSpace

OVERDUE = b"m"  # sorts between the keys that begin with "a/" and "z/"
CANARY_DATABASE = 15
KEY = {"k": {"S": "x"}}
TABLE = {"TableName": "items"}
CONSISTENT = {**TABLE, "ConsistentRead": True}


@pytest.fixture(scope="module")
def clients(tmp_path_factory):
    """A member that removes expired keys only once a second, and a client of each kind."""
    config = dataclasses.replace(NO_ELECTIONS, tick_s=1.0, heartbeat_s=1.0)
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        store = enter(tenure.open(tmp_path_factory.mktemp("overdue"), redis="127.0.0.1:0", config=config))
        store.set_many(dict.fromkeys(["a/1", "a/2", "z/1", "z/2"], b"1"))
        server = enter(contextlib.closing(dynamodb.serve(store, "127.0.0.1:0", upkeep=False)))
        link = enter(contextlib.closing(http.client.HTTPConnection(server.url.split("/")[2], timeout=HANG_S)))
        wire = enter(Wire(int(store.engine.redis_address.rpartition(":")[2])))
        loop = enter(asyncio.Runner()).get_loop()

        def dynamo(operation, **request):
            headers = {"X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"}
            link.request("POST", "/", json.dumps(request).encode(), headers)
            reply = link.getresponse()
            text = reply.read()
            assert reply.status == 200, text

        def redis(commands):
            assert not [reply for reply in wire.run(commands) if isinstance(reply, Error)]

        dynamo(
            "CreateTable",
            **TABLE,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "k", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "k", "AttributeType": "S"}],
        )
        dynamo("PutItem", **TABLE, Item=KEY)
        redis("HSET hash field 1; SCRIPT LOAD return(redis.call([[get]],[[a/1]]))")
        remote = enter(tenure.connect(store.engine.redis_address, timeout=HANG_S))
        yield SimpleNamespace(
            store=store,
            aio=Awaited(store.aio, loop),
            remote=remote,
            redis=redis,
            dynamo=dynamo,
            run=loop.run_until_complete,
        )


def committed_state(clients):
    return pin(clients.store._groups.sole_backend.view())


def add_overdue_key(clients, database):
    clients.run(StoreSpace(clients.store, database).write(lambda writer: writer.put(OVERDUE, b"expired", 1)))
    state = committed_state(clients)
    wait_until(lambda: state.now_ms > state.time_ms + 2)


def adds_log_entry(clients, read, database):
    """Whether `read` adds an entry while a key of `database` is overdue.

    The leader's periodic cleanup adds entries too, and cannot be turned off. It would also remove an expired canary key
    that nothing else touches, so only an observation that the canary survives is valid.
    """

    def observe():
        add_overdue_key(clients, CANARY_DATABASE)
        add_overdue_key(clients, database)
        before = clients.store.engine.linearizable_read()
        read(clients)
        after = clients.store.engine.linearizable_read()
        return [after > before] if committed_state(clients).count(b"", None, CANARY_DATABASE) else None

    return wait_until(observe, "a read runs between two cleanups")[0]


def check_keys(pairs, expected):
    assert [key.decode() for key, _ in pairs] == expected.split()


def enter_and_exit(context):
    with context:
        pass


def check_absent(reader):
    assert reader.get(OVERDUE) is None


def check_count(store):
    assert len(store) == 5  # four strings and the hash


# Each row has a read, and whether it adds an entry.
STORE_READS = {
    "get": (lambda store: store.get("a/1"), False),
    "get of the overdue key": (check_absent, True),
    "get_many": (lambda store: store.get_many(["a/1", "z/1"]), False),
    "json.get": (lambda store: store.json.get("a/1"), False),
    "ttl": (lambda store: store.ttl("a/1"), False),
    "keys of a prefix": (lambda store: list(store.keys("a/")), False),
    "items of a prefix": (lambda store: check_keys(store.items("z/"), "z/1 z/2"), False),
    "items with limit 0": (lambda store: check_keys(store.items(limit=0), ""), False),
    "items up to the key": (lambda store: check_keys(store.items(limit=2), "a/1 a/2"), False),
    "items down to the key": (lambda store: check_keys(store.items(limit=2, reverse=True), "z/2 z/1"), False),
    "items up past the key": (lambda store: check_keys(store.items(limit=3), "a/1 a/2 z/1"), True),
    "items down past the key": (lambda store: check_keys(store.items(limit=3, reverse=True), "z/2 z/1 a/2"), True),
    "all items": (lambda store: check_keys(store.items(), "a/1 a/2 z/1 z/2"), True),
    "all keys": (lambda store: list(store.keys()), True),
    "watch of a prefix": (lambda store: enter_and_exit(store.watch("a/")), False),
}
LOCAL_READS = {
    "snapshot with max_age": (lambda store: store.snapshot(max_age=HANG_S).close(), False),
    "snapshot": (lambda store: check_absent(store.snapshot()), True),
    "transaction": (lambda store: enter_and_exit(store.transaction()), True),
    "run": (lambda store: store.run(check_absent), True),
}
REDIS_READS = {
    "GET a/1": False,
    "MGET a/1 z/1": False,
    "EXISTS a/1": False,
    "TTL a/1": False,
    "HGETALL hash": False,
    "DBSIZE": False,
    "KEYS a/*": False,
    "SCAN 0 MATCH a/*": False,
    "MULTI; GET a/1; EXEC": False,
    "EVAL return(redis.call([[get]],[[a/1]])) 0": False,
    "GET m": True,
    "KEYS *": True,
}
DYNAMODB_READS = {
    "GetItem": {**CONSISTENT, "Key": KEY},
    "BatchGetItem": {"RequestItems": {"items": {"Keys": [KEY], "ConsistentRead": True}}},
    "TransactGetItems": {"TransactItems": [{"Get": {**TABLE, "Key": KEY}}]},
    "Query": {**CONSISTENT, "KeyConditionExpression": "k = :k", "ExpressionAttributeValues": {":k": KEY["k"]}},
    "Scan": CONSISTENT,
    "DescribeTable": TABLE,
    "ListTables": {},
}


def all_reads():
    for client in ("store", "aio", "remote"):
        for name, (read, writes) in (STORE_READS | ({} if client == "remote" else LOCAL_READS)).items():
            yield f"{client}: {name}", lambda c, client=client, read=read: read(getattr(c, client)), 0, writes
    for client in ("store", "remote"):
        yield f"{client}: len", lambda c, client=client: check_count(getattr(c, client)), 0, True
    yield "store: watch of the overdue key", lambda c: c.store.watch(OVERDUE).close(), 0, True
    for commands, writes in REDIS_READS.items():
        yield commands, lambda c, commands=commands: c.redis(commands), 0, writes
    for name, request in DYNAMODB_READS.items():
        yield name, lambda c, name=name, request=request: c.dynamo(name, **request), OWN, False
    yield "StoreSpace.read", lambda c: c.run(StoreSpace(c.store).read(check_absent)), OWN, True
    # A write that saw an expired client token would be skipped as a retry.
    yield (
        "read within a DynamoDB write",
        lambda c: c.run(Service(StoreSpace(c.store)).space.write(check_absent)),
        OWN,
        True,
    )


@pytest.mark.parametrize(("read", "database", "writes"), [pytest.param(*row, id=name) for name, *row in all_reads()])
def test_read_adds_a_log_entry_only_if_it_could_see_the_overdue_key(clients, read, database, writes):
    assert adds_log_entry(clients, read, database) == writes


def test_cache_read_asks_the_leader_if_the_replica_goes_away_while_an_expiry_is_confirmed(tmp_path):
    """That happens to a worker of a shared store when another process takes over the member."""
    undecided = SimpleNamespace(get_many=lambda *arguments: UNDECIDED)
    with WAYS["connection"].open(tmp_path) as store:
        database = Database(store._backend, 1, HANG_S)
        database.write(b"SET", b"key", b"value")
        with mock.patch.object(store._backend, "fence", side_effect=[undecided, None]):
            assert database.get_many([b"key"], None) == [b"value"]
