"""SDK retries take effect once, and concurrent writes are serializable."""

import asyncio
import json
import time

import pytest
from tests.harness.dynamo import Database, Refusal, refused, values
from tests.harness.memory_space import MemorySpace

from tenure import errors
from tenure.adapters.dynamodb import deduplication
from tenure.adapters.dynamodb.maintenance import Maintenance
from tenure.adapters.dynamodb.service import Service

INCREMENT = {
    "TableName": "things",
    "Key": {"p": {"S": "count"}},
    "UpdateExpression": "ADD n :one",
    "ExpressionAttributeValues": {":one": {"N": "1"}},
    "ReturnValues": "UPDATED_NEW",
}


def test_retry_returns_the_same_response_and_applies_once(table):
    first = table("UpdateItem", b"id-1", **INCREMENT)
    assert table("UpdateItem", b"id-1", **INCREMENT) == first == {"Attributes": {"n": {"N": "1"}}}
    assert table("UpdateItem", b"id-2", **INCREMENT) == {"Attributes": {"n": {"N": "2"}}}
    assert table("UpdateItem", **INCREMENT) == {"Attributes": {"n": {"N": "3"}}}


def test_different_request_with_the_same_id_is_not_deduplicated(table):
    table("UpdateItem", b"id-1", **INCREMENT)
    table("UpdateItem", b"id-1", **{**INCREMENT, "ReturnValues": "NONE"})
    assert table.get(p="count")["n"] == {"N": "2"}


def test_failed_condition_is_reevaluated_on_retry(table):
    members = {"TableName": "things", "Key": {"p": {"S": "k"}}, "ConditionExpression": "attribute_exists(p)"}
    with refused("ConditionalCheckFailedException"):
        table("DeleteItem", b"id-1", **members)
    table.put(p="k")
    assert table("DeleteItem", b"id-1", **members) == {}


def test_stored_response_is_shared_between_members_and_expires(table, monkeypatch):
    now = [1_000_000.0]
    monkeypatch.setattr("tenure.adapters.dynamodb.service.time.time", lambda: now[0])
    other = Database(table.space)
    table("UpdateItem", b"id-1", **INCREMENT)
    for seconds in (100, -100, 99):  # clock skew in both directions
        now[0] = 1_000_000.0 + seconds
        assert other("UpdateItem", b"id-1", **INCREMENT)["Attributes"]["n"] == {"N": "1"}
    maintenance = Maintenance(table.space, clock=lambda: now[0])
    table.run(maintenance.round())
    assert any(key.startswith(deduplication.INVOCATIONS.start) for key in table.kept_keys())
    now[0] += 3 * deduplication.INVOCATIONS.period_s
    table.run(maintenance.round())
    assert not any(key.startswith(deduplication.INVOCATIONS.start) for key in table.kept_keys())
    other.close()


def test_concurrent_retries_apply_once():
    db = Database(MemorySpace())
    db.table()
    body = json.dumps(INCREMENT).encode()

    async def meet():
        return await asyncio.gather(*[db.request("UpdateItem", body, b"id-1") for _ in range(20)])

    assert db.run(meet()) == [{"Attributes": {"n": {"N": "1"}}}] * 20
    assert db.space.conflicts
    db.close()


def test_concurrent_increments_are_not_lost():
    db = Database(MemorySpace())
    db.table()
    body = json.dumps(INCREMENT).encode()

    async def meet():
        return await asyncio.gather(*[db.request("UpdateItem", body) for _ in range(50)])

    found = sorted(int(answer["Attributes"]["n"]["N"]) for answer in db.run(meet()))
    assert found == list(range(1, 51))
    assert db.space.conflicts
    db.close()


def test_exactly_one_concurrent_conditional_put_succeeds():
    db = Database(MemorySpace())
    db.table()

    async def take(name):
        item = {"p": {"S": "lock"}, "owner": {"N": str(name)}}
        members = {"TableName": "things", "Item": item, "ConditionExpression": "attribute_not_exists(p)"}
        try:
            await db.request("PutItem", json.dumps(members).encode())
        except Refusal as error:
            if not error.name.startswith("ConditionalCheckFailed"):
                raise
            return None
        return name

    async def meet():
        return await asyncio.gather(*[take(name) for name in range(30)])

    (winner,) = [name for name in db.run(meet()) if name is not None]
    assert db.get(p="lock")["owner"] == {"N": str(winner)}
    db.close()


def test_concurrent_transfers_preserve_the_total_balance():
    db = Database(MemorySpace())
    db.table()
    for account in range(4):
        db.put(p=f"a{account}", money=100)

    def move(source, target, amount):
        change = {"TableName": "things", "ExpressionAttributeValues": {":m": {"N": str(amount)}}}
        taken = {
            **change,
            "Key": {"p": {"S": f"a{source}"}},
            "UpdateExpression": "SET money = money - :m",
            "ConditionExpression": "money >= :m",
        }
        given = {**change, "Key": {"p": {"S": f"a{target}"}}, "UpdateExpression": "SET money = money + :m"}
        return json.dumps({"TransactItems": [{"Update": taken}, {"Update": given}]}).encode()

    async def meet():
        moves = [move(n % 4, (n + 1 + n // 7) % 4, 10 + n) for n in range(80) if (1 + n // 7) % 4]
        return await asyncio.gather(*[db.request("TransactWriteItems", one) for one in moves], return_exceptions=True)

    refusals = [answer for answer in db.run(meet()) if isinstance(answer, Exception)]
    assert all("TransactionCanceled" in str(refusal) for refusal in refusals)
    balances = [int(item["money"]["N"]) for item in db("Scan", TableName="things")["Items"]]
    assert sum(balances) == 400
    assert min(balances) >= 0
    db.close()


class Refusing:
    """A fake store whose reads and writes raise `error`."""

    def __init__(self, error) -> None:
        self.error = error

    def instant(self, *, consistent=True):
        return None

    async def read(self, function, *, consistent=True):
        raise self.error

    write = read


@pytest.mark.parametrize(
    ("error", "status", "name", "has_retry_after"),
    [
        (errors.Timeout(), 503, "ServiceUnavailable", True),
        (errors.NotLeader(), 503, "ServiceUnavailable", True),
        (errors.Overloaded(), 400, "ThrottlingException", True),
        (errors.OutcomeUnknown(), 500, "InternalServerError", True),
        (errors.StoreFull(), 400, "LimitExceededException", False),
        (ZeroDivisionError(), 500, "InternalServerError", False),
    ],
)
def test_store_errors_map_to_dynamodb_errors(error, status, name, has_retry_after):
    body = b'{"TableName":"things","Key":{"p":{"S":"k"}}}'

    async def ask():
        return await Service(Refusing(error)).reply("DynamoDB_20120810.GetItem", body)

    reply = asyncio.run(ask())
    assert reply.status == status
    assert json.loads(reply.body)["__type"].endswith(f"#{name}")
    assert (reply.retry_after_ms is not None) is has_retry_after


def large(**more):
    """Return an update request whose response contains the whole item."""
    return {**INCREMENT, "ReturnValues": "ALL_NEW", **more}


def kept_bytes(db) -> int:
    """Return the total size of stored responses."""
    start = deduplication.INVOCATIONS.start
    return sum(len(value) for _, value in db.run(db.space.read(lambda reader: list(reader.items(start, b"B")))))


def test_similar_stored_responses_share_storage(table):
    table.service.parts = deduplication.StoredParts(whole=0)
    item = {"p": "count", "a": "x" * 100_000, "m": {"M": {"deep": {"L": [{"S": "é" * 500}]}}}}
    table.put(**item)
    answers = [table("UpdateItem", b"id-%d" % number, **large()) for number in range(100)]
    assert kept_bytes(table) < 200_000
    for number in (0, 42, 99):
        assert table("UpdateItem", b"id-%d" % number, **large()) == answers[number]
        assert answers[number]["Attributes"] == values({**item, "n": number + 1})
    other = Database(table.space)  # another member
    assert other("UpdateItem", b"id-7", **large()) == answers[7]
    assert table.get(p="count")["n"] == {"N": "100"}
    other.close()


@pytest.mark.parametrize("operation", ["PutItem", "DeleteItem"])
@pytest.mark.parametrize("whole", [0, 1_000_000])
def test_retry_returns_the_same_old_item(table, operation, whole):
    table.service.parts = deduplication.StoredParts(whole=whole)
    item = values({"p": "k", "a": "x" * 5000, "n": 1})
    table("PutItem", TableName="things", Item=item)
    given = {"Item": values({"p": "k"})} if operation == "PutItem" else {"Key": values({"p": "k"})}
    request = {"TableName": "things", "ReturnValues": "ALL_OLD", "ReturnConsumedCapacity": "TOTAL", **given}
    first = table(operation, b"id-1", **request)
    assert first["Attributes"] == item
    assert table(operation, b"id-1", **request) == first


def test_retry_after_its_response_was_evicted_fails_without_reapplying(table):
    table.service.parts = deduplication.StoredParts(100_000, whole=0)
    for number in range(50):
        changed = {"UpdateExpression": "SET a = :a ADD n :one"}
        changed["ExpressionAttributeValues"] = {":one": {"N": "1"}, ":a": {"S": f"{number:04}" * 2500}}
        table("UpdateItem", b"id-%d" % number, **large(**changed))
        assert kept_bytes(table) < 130_000
    assert table("UpdateItem", b"id-49", **large(**changed))["Attributes"]["n"] == {"N": "50"}
    changed["ExpressionAttributeValues"] = {":one": {"N": "1"}, ":a": {"S": "0000" * 2500}}
    with refused("InternalServerError", "was carried out"):
        table("UpdateItem", b"id-0", **large(**changed))
    assert table.get(p="count")["n"] == {"N": "50"}


def test_first_few_large_responses_are_stored_in_the_legacy_format(table):
    table.service.parts = deduplication.StoredParts(whole=25_000)
    table.put(p="count", a="x" * 10_000)
    for number in range(10):
        table("UpdateItem", b"id-%d" % number, **large())
    start = deduplication.INVOCATIONS.start
    kept = table.run(table.space.read(lambda reader: [value for _, value in reader.items(start, b"B")]))
    whole = [json.loads(value)["Attributes"]["n"] for value in kept if value.startswith(b'{"Attributes"')]
    assert sorted(int(n["N"]) for n in whole) == [1, 2]
    assert sum(map(len, kept)) < 35_000


def test_response_stored_in_the_legacy_format_is_replayed(table):
    body = json.dumps(large()).encode()
    answer = b'{"Attributes":{"p":{"S":"count"},"a":{"S":"%s"}}}' % (b"x" * 5000)
    digest = deduplication.digest_of(b"id-1", b"DynamoDB_20120810.UpdateItem", body)
    period = deduplication.INVOCATIONS.period(time.time())
    table.run(table.space.write(lambda writer: writer.put(deduplication.INVOCATIONS.key(period, digest), answer)))
    assert table.raw("UpdateItem", body, b"id-1") == json.loads(answer)
