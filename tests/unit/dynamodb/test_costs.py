"""A large value in a request must not be reprocessed for each action or item."""

import time
from base64 import b64encode
from contextlib import contextmanager

import pytest
from tests.harness.dynamo import invalid
from tests.harness.speed import took_less

KEY = {"p": {"S": "k"}}


@contextmanager
def within(limit_s):
    before = time.process_time()
    yield
    took_less(time.process_time() - before, limit_s)


def binary(content):
    return {"B": b64encode(content).decode()}


@pytest.fixture
def items(table):
    for number in range(500):
        table.put(p=str(number), n=number, b=binary(b"\1" * (number % 5)))
    return table


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.speed
def test_oversized_update_is_rejected_early(table, exists):
    if exists:
        table.put(p="k")

    def update(elements):
        expression = "SET " + ", ".join(f"a{number} = :v" for number in range(290))
        given = {":v": {"L": [{"NULL": True}] * elements}}
        table("UpdateItem", TableName="things", Key=KEY, UpdateExpression=expression, ExpressionAttributeValues=given)

    with within(1), invalid("Item size to update has exceeded"):
        update(30_000)
    update(2)
    assert len(table.get(p="k")) == 291


@pytest.mark.parametrize(
    ("test", "count"),
    [("b < :v", 500), ("b >= :v", 0), ("b BETWEEN :v AND :v", 0), ("begins_with(b, :v)", 0), ("contains(b, :v)", 0)],
)
@pytest.mark.speed
def test_a_large_binary_is_not_decoded_for_each_item(items, test, count):
    given = {":v": binary(b"\1" * 2_000_000)}
    with within(0.5):
        assert (
            items("Scan", TableName="things", FilterExpression=test, ExpressionAttributeValues=given)["Count"] == count
        )


def test_legacy_filter_is_limited_to_1000_conditions(table):
    conditions = {f"a{number}": {"ComparisonOperator": "NULL"} for number in range(1000)}
    table.put(p="k")
    assert table("Scan", TableName="things", ScanFilter=conditions)["Count"] == 1
    with invalid("at most 1000 conditions"):
        table("Scan", TableName="things", ScanFilter=conditions | {"more": {"ComparisonOperator": "NULL"}})


@pytest.mark.speed
def test_a_long_list_of_attributes_is_not_searched_for_each_item(items):
    with within(1):
        found = items("Scan", TableName="things", AttributesToGet=["n", *map(str, range(60_000))])["Items"]
    assert sorted(int(item.pop("n")["N"]) for item in found) == list(range(500))
    assert not any(found)
