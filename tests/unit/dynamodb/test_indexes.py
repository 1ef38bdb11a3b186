"""Secondary indexes."""

import pytest
from tests.harness.dynamo import invalid, refused, values

from tenure.adapters.dynamodb.maintenance import Maintenance


def index(name, partition, sort=None, projection="ALL", **more):
    keys = [{"AttributeName": partition, "KeyType": "HASH"}]
    if sort is not None:
        keys.append({"AttributeName": sort, "KeyType": "RANGE"})
    return {"IndexName": name, "KeySchema": keys, "Projection": {"ProjectionType": projection, **more}}


@pytest.fixture
def indexed(db):
    db.table(
        sort="N",
        kinds={"g": "S", "h": "N", "l": "S"},
        GlobalSecondaryIndexes=[
            index("every", "g", "h"),
            index("keys", "g", projection="KEYS_ONLY"),
            index("some", "g", projection="INCLUDE", NonKeyAttributes=["a"]),
        ],
        LocalSecondaryIndexes=[index("local", "p", "l", projection="KEYS_ONLY")],
    )
    return db


def query(db, name, partition, key="g", **more):
    return db(
        "Query",
        TableName="things",
        IndexName=name,
        KeyConditionExpression=f"{key} = :v",
        ExpressionAttributeValues={":v": {"S": partition}},
        **more,
    )


def test_item_is_indexed_only_if_it_has_all_index_key_attributes(indexed):
    indexed.put(p="x", s=1, g="one", h=2)
    indexed.put(p="x", s=2, g="one")
    indexed.put(p="x", s=3)
    assert query(indexed, "every", "one")["Count"] == 1
    assert query(indexed, "keys", "one")["Count"] == 2
    assert indexed("Scan", TableName="things", IndexName="keys")["Count"] == 2


def test_index_reflects_puts_updates_and_deletes(indexed):
    indexed.put(p="x", s=1, g="one", a=1)
    indexed.put(p="x", s=1, g="two", a=2)
    assert query(indexed, "keys", "one")["Count"] == 0
    assert query(indexed, "some", "two")["Items"] == [values({"p": "x", "s": 1, "g": "two", "a": 2})]
    indexed(
        "UpdateItem",
        TableName="things",
        Key=values({"p": "x", "s": 1}),
        UpdateExpression="SET a = :a",
        ExpressionAttributeValues={":a": {"N": "9"}},
    )
    assert query(indexed, "some", "two")["Items"][0]["a"] == {"N": "9"}
    indexed("UpdateItem", TableName="things", Key=values({"p": "x", "s": 1}), UpdateExpression="REMOVE g")
    assert query(indexed, "some", "two")["Count"] == 0
    indexed.put(p="x", s=1, g="two")
    indexed("DeleteItem", TableName="things", Key=values({"p": "x", "s": 1}))
    assert query(indexed, "some", "two")["Count"] == 0
    records = [key for key in indexed.kept_keys() if key.startswith(b"D")]
    assert records == []


def test_global_index_returns_only_projected_attributes(indexed):
    indexed.put(p="x", s=1, g="one", h=5, l="loc", a=1, b=2)
    keys = {"p": "x", "s": 1, "g": "one"}
    assert query(indexed, "keys", "one")["Items"] == [values(keys)]
    assert query(indexed, "some", "one")["Items"] == [values({**keys, "a": 1})]
    assert len(query(indexed, "every", "one")["Items"][0]) == 7
    with invalid("ALL_ATTRIBUTES is not supported for global secondary index keys because its projection type is not"):
        query(indexed, "keys", "one", Select="ALL_ATTRIBUTES")
    with invalid("Global secondary index some does not project"):
        query(indexed, "some", "one", ProjectionExpression="b")
    with invalid("Consistent reads are not supported on global secondary indexes"):
        query(indexed, "every", "one", ConsistentRead=True)


def test_local_index_fetches_unprojected_attributes_from_the_table(indexed):
    indexed.put(p="x", s=1, l="loc", a=1)
    assert query(indexed, "local", "x", "p")["Items"] == [values({"p": "x", "s": 1, "l": "loc"})]
    assert query(indexed, "local", "x", "p", Select="ALL_ATTRIBUTES", ConsistentRead=True)["Items"][0]["a"] == {
        "N": "1"
    }
    assert query(indexed, "local", "x", "p", ProjectionExpression="a")["Items"] == [{"a": {"N": "1"}}]


@pytest.mark.parametrize(
    ("attribute", "message"),
    [
        ({"g": 1}, "Type mismatch for Index Key g Expected: S Actual: N IndexName: every"),
        ({"g": ""}, "cannot contain an empty string value"),
        ({"h": "1"}, "Type mismatch for Index Key h Expected: N Actual: S"),
        ({"l": {"S": "x" * 1025}}, "size limit of 1024 bytes"),
    ],
)
def test_write_with_an_invalid_index_key_is_rejected(indexed, attribute, message):
    with invalid(message):
        indexed.put(p="x", s=1, **attribute)
    ((name, value),) = values(attribute).items()
    with invalid(message):
        indexed(
            "UpdateItem",
            TableName="things",
            Key=values({"p": "x", "s": 1}),
            UpdateExpression=f"SET {name} = :v",
            ExpressionAttributeValues={":v": value},
        )


@pytest.mark.parametrize("forward", [True, False])
def test_pagination_handles_duplicate_index_keys_in_both_directions(indexed, forward):
    for number in range(20):
        indexed.put(p=f"x{number % 3}", s=number, g="same", h=number % 2)
    found, start = [], {}
    while True:
        page = query(indexed, "every", "same", Limit=3, ScanIndexForward=forward, **start)
        found += [int(item["s"]["N"]) for item in page["Items"]]
        if "LastEvaluatedKey" not in page:
            break
        assert set(page["LastEvaluatedKey"]) == {"p", "s", "g", "h"}
        start = {"ExclusiveStartKey": page["LastEvaluatedKey"]}
    assert sorted(found) == list(range(20))
    whole = [int(item["s"]["N"]) for item in query(indexed, "every", "same")["Items"]]
    assert found == (whole if forward else whole[::-1])


def add_index(db, *more, name="late", kind="S", **members):
    return db(
        "UpdateTable",
        TableName="things",
        AttributeDefinitions=[{"AttributeName": "g", "AttributeType": kind}, *more],
        GlobalSecondaryIndexUpdates=[{"Create": index(name, "g")}],
        **members,
    )["TableDescription"]


def test_adding_an_index_drops_unused_attribute_definitions(table):
    told = add_index(table, {"AttributeName": "unused", "AttributeType": "S"})
    assert {one["AttributeName"] for one in told["AttributeDefinitions"]} == {"p", "g"}


@pytest.mark.parametrize(
    ("change", "every", "local"),
    [
        ("SET g = :new", 2, None),  # one delete and one insert
        ("SET h = :three", 2, None),
        ("SET a = :new", 1, None),
        ("SET l = :new", 1, 2),
        ("REMOVE g", 1, None),
    ],
)
def test_changing_an_index_key_consumes_two_write_units(indexed, change, every, local):
    indexed.put(p="x", s=1, g="one", h=2, l="loc")
    given = values({":new": "two", ":three": 3})
    told = indexed(
        "UpdateItem",
        TableName="things",
        Key=values({"p": "x", "s": 1}),
        UpdateExpression=change,
        ExpressionAttributeValues={name: value for name, value in given.items() if name in change} or None,
        ReturnConsumedCapacity="INDEXES",
    )["ConsumedCapacity"]
    assert told["GlobalSecondaryIndexes"]["every"]["CapacityUnits"] == every
    assert told.get("LocalSecondaryIndexes") == (None if local is None else {"local": {"CapacityUnits": local}})


def test_index_can_be_added_to_and_deleted_from_a_populated_table(table):
    table.put(p="1", g="one")
    table.put(p="2", g=5)
    table.put(p="3")
    assert add_index(table)["GlobalSecondaryIndexes"][0]["IndexStatus"] == "ACTIVE"
    assert query(table, "late", "one")["Items"] == [values({"p": "1", "g": "one"})]
    with invalid("Attempting to create an index which already exists"):
        add_index(table)
    with invalid("Attributes cannot be redefined"):
        add_index(table, name="other", kind="N")
    table("UpdateTable", TableName="things", GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "late"}}])
    description = table("DescribeTable", TableName="things")["Table"]
    assert "GlobalSecondaryIndexes" not in description
    assert description["AttributeDefinitions"] == [{"AttributeName": "p", "AttributeType": "S"}]
    with refused("ResourceNotFoundException"):
        table("UpdateTable", TableName="things", GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "late"}}])


def test_an_index_of_a_large_table_is_backfilled_in_the_background(table):
    for number in range(1100):
        table.put(p=f"k{number}", g="one")
    assert add_index(table)["GlobalSecondaryIndexes"][0]["IndexStatus"] == "CREATING"
    with invalid("Cannot read from backfilling global secondary index: late"):
        query(table, "late", "one")
    table.put(p="k5", g="two")
    maintenance = Maintenance(table.space)
    for _ in range(10):
        table.run(maintenance.round())
    assert query(table, "late", "one")["Count"] == 1099
    assert query(table, "late", "two")["Count"] == 1


VIOLATIONS = {
    "long": {"S": "x" * 2049},
    "huge": {"S": "x" * 70_000},
    "empty": {"S": ""},
    "number": {"N": "5"},
    "null": {"NULL": True},
    "list": {"L": [{"S": "x"}]},
}


def late_index(db, *names, kind="S"):
    """Add an index to a populated table, and return its status."""
    return db(
        "UpdateTable",
        TableName="things",
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name in names],
        GlobalSecondaryIndexUpdates=[{"Create": index("late", *names)}],
    )["TableDescription"]["GlobalSecondaryIndexes"][0]["IndexStatus"]


@pytest.mark.parametrize("value", VIOLATIONS.values(), ids=VIOLATIONS)
def test_backfill_skips_items_with_invalid_index_keys(table, value):
    table.put(p="fits", g="one")
    table.put(p="not", g=value)
    assert late_index(table, "g") == "ACTIVE"
    assert table("Scan", TableName="things", IndexName="late")["Items"] == [values({"p": "fits", "g": "one"})]
    # As on AWS, updates fail unless they fix or remove the invalid key.
    change = {"TableName": "things", "Key": values({"p": "not"})}
    with invalid("attempted to update (the|a) secondary index key"):
        table("UpdateItem", **change, UpdateExpression="SET a = p")
    with invalid("attempted to update (the|a) secondary index key"):
        table("UpdateItem", **change, UpdateExpression="SET g = if_not_exists(g, p)")
    with refused("TransactionCanceledException", "ValidationError"):
        table("TransactWriteItems", TransactItems=[{"Update": {**change, "UpdateExpression": "SET a = p"}}])
    table("UpdateItem", **change, UpdateExpression="REMOVE g")
    table("UpdateItem", **change, UpdateExpression="SET g = p")
    assert query(table, "late", "not")["Count"] == 1
    table("DeleteItem", **change)
    assert table("Scan", TableName="things", IndexName="late")["Count"] == 1


@pytest.mark.parametrize("value", VIOLATIONS.values(), ids=VIOLATIONS)
def test_item_with_an_invalid_index_key_can_be_deleted_or_expire(table, value):
    for name in "abc":
        table.put(p=name, g=value, ends=1_800_000_000)
    late_index(table, "g")
    table("UpdateTimeToLive", TableName="things", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"})
    keys = [values({"p": name}) for name in "abc"]
    table("BatchWriteItem", RequestItems={"things": [{"DeleteRequest": {"Key": keys[0]}}]})
    table("TransactWriteItems", TransactItems=[{"Delete": {"TableName": "things", "Key": keys[1]}}])
    table.run(Maintenance(table.space, clock=lambda: 1_800_000_001).round())
    assert table("Scan", TableName="things")["Count"] == 0
    assert [key for key in table.kept_keys() if key.startswith(b"D")] == []


@pytest.mark.parametrize("value", VIOLATIONS.values(), ids=VIOLATIONS)
def test_every_write_operation_rejects_invalid_index_keys(indexed, value):
    item = values({"p": "x", "s": 1}) | {"g": value}
    with invalid():
        indexed("PutItem", TableName="things", Item=item)
    with invalid():
        indexed("BatchWriteItem", RequestItems={"things": [{"PutRequest": {"Item": item}}]})
    update = {"TableName": "things", "Key": values({"p": "x", "s": 1}), "UpdateExpression": "SET g = :g"}
    update["ExpressionAttributeValues"] = {":g": value}
    with invalid():
        indexed("UpdateItem", **update)
    for action in ({"Put": {"TableName": "things", "Item": item}}, {"Update": update}):
        with refused("TransactionCanceledException", "ValidationError"):
            indexed("TransactWriteItems", TransactItems=[action])
    assert indexed("Scan", TableName="things")["Count"] == 0


def test_backfill_skips_index_sort_keys_over_1024_bytes(table):
    table.put(p="1", g="one", h="x" * 1024)
    table.put(p="2", g="one", h="x" * 1025)
    assert late_index(table, "g", "h") == "ACTIVE"
    assert [item["p"] for item in query(table, "late", "one")["Items"]] == [{"S": "1"}]
    table("DeleteItem", TableName="things", Key=values({"p": "2"}))


def test_oversized_legacy_index_entry_is_deleted_with_its_item(table, monkeypatch):
    table.put(p="1", g="x" * 3000)
    with monkeypatch.context() as then:
        then.setattr("tenure.adapters.dynamodb.schema.MAX_PARTITION_BYTES", 1 << 20)
        late_index(table, "g")
    assert table("Scan", TableName="things", IndexName="late")["Count"] == 1
    table("DeleteItem", TableName="things", Key=values({"p": "1"}))
    assert table("Scan", TableName="things", IndexName="late")["Count"] == 0
