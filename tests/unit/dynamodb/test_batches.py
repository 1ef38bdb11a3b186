"""Batches and transactions."""

import time

import pytest
from tests.harness.dynamo import Refusal, invalid, refused, values
from tests.harness.speed import took_less


def write(db, *requests, **more):
    return db("BatchWriteItem", RequestItems={"things": list(requests)}, **more)


def put(**item):
    return {"PutRequest": {"Item": values(item)}}


def delete(**key):
    return {"DeleteRequest": {"Key": values(key)}}


def test_batch_write_applies_puts_and_deletes(table):
    table.put(p="old")
    assert write(table, put(p="a", n=1), delete(p="old"), delete(p="zz")) == {"UnprocessedItems": {}}
    assert [item["p"]["S"] for item in table("Scan", TableName="things")["Items"]] == ["a"]


@pytest.mark.parametrize(
    ("requests", "message"),
    [
        ([put(p="a"), put(p="a", n=1)], "Provided list of item keys contains duplicates"),
        ([put(p="a"), delete(p="a")], "duplicates"),
        ([put(p="a"), put(q="b")], "Missing the key p"),
        ([put(p="a"), delete(p=1)], "does not match the schema"),
        ([put(p=f"{n}") for n in range(26)], "Member must have length less than or equal to 25"),
        ([], "length greater than or equal to 1"),
        ([{}], "Supplied WriteRequest is empty"),
    ],
)
def test_one_invalid_request_fails_the_whole_batch(table, requests, message):
    with invalid(message):
        write(table, *requests)
    assert table("Scan", TableName="things")["Count"] == 0


def test_batch_write_rejects_empty_request_and_missing_table(db):
    with invalid("The requestItems parameter is required for BatchWriteItem"):
        db("BatchWriteItem", RequestItems={})
    with refused("ResourceNotFoundException"):
        db("BatchWriteItem", RequestItems={"nowhere": [put(p="a")]})


def test_batch_get_omits_missing_items(table):
    table.put(p="a", n=1)
    keys = [{"p": {"S": name}} for name in "ab"]
    found = table("BatchGetItem", RequestItems={"things": {"Keys": keys, "ProjectionExpression": "n"}})
    assert found == {"Responses": {"things": [{"n": {"N": "1"}}]}, "UnprocessedKeys": {}}
    missing = table("BatchGetItem", RequestItems={"things": {"Keys": keys[1:]}})
    assert missing == {"Responses": {"things": []}, "UnprocessedKeys": {}}
    with invalid("duplicates"):
        table("BatchGetItem", RequestItems={"things": {"Keys": keys[:1] * 2}})


def test_batch_get_returns_unprocessed_keys_beyond_16_mb(table):
    names = [f"k{number}" for number in range(45)]
    for name in names:
        table.put(p=name, big="x" * 400_000)
    asked = {"things": {"Keys": [{"p": {"S": name}} for name in names], "ConsistentRead": True}}
    found = []
    while asked:
        answer = table("BatchGetItem", RequestItems=asked)
        assert answer["Responses"]["things"]
        found += [item["p"]["S"] for item in answer["Responses"]["things"]]
        asked = answer["UnprocessedKeys"]
    assert found == names


# Transactions.


def transact(db, *actions, token=None, **more):
    if token is not None:
        more["ClientRequestToken"] = token
    return db(
        "TransactWriteItems",
        TransactItems=[{kind: {"TableName": "things", **members}} for kind, members in actions],
        **more,
    )


def key(name):
    return {"Key": {"p": {"S": name}}}


ONE = {":one": {"N": "1"}}


def test_transaction_applies_all_its_writes(table):
    table.put(p="gone")
    table.put(p="count", n=1)
    update = {**key("count"), "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": ONE}
    check = {**key("zz"), "ConditionExpression": "attribute_not_exists(p)"}
    assert (
        transact(
            table,
            ("Put", {"Item": {"p": {"S": "new"}}}),
            ("Delete", key("gone")),
            ("Update", update),
            ("ConditionCheck", check),
        )
        == {}
    )
    assert {item["p"]["S"]: item.get("n") for item in table("Scan", TableName="things")["Items"]} == {
        "new": None,
        "count": {"N": "2"},
    }


def test_a_transaction_changes_nothing_if_one_condition_is_false(table):
    table.put(p="there", n=1)
    taken = {"Item": {"p": {"S": "there"}}, "ConditionExpression": "attribute_not_exists(p)"}
    with refused(
        "TransactionCanceledException", r"specific reasons \[None, ConditionalCheckFailed, ConditionalCheckFailed\]"
    ) as caught:
        transact(
            table,
            ("Put", {"Item": {"p": {"S": "new"}}}),
            ("Put", {**taken, "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}),
            ("ConditionCheck", {**key("zz"), "ConditionExpression": "attribute_exists(p)"}),
        )
    failed = {"Code": "ConditionalCheckFailed", "Message": "The conditional request failed"}
    assert caught.value.body["CancellationReasons"] == [
        {"Code": "None"},
        {**failed, "Item": values({"p": "there", "n": 1})},
        failed,
    ]
    assert table("Scan", TableName="things")["Count"] == 1


@pytest.mark.parametrize(
    ("action", "message"),
    [
        (("Put", {"Item": {"q": {"S": "x"}}}), "Missing the key p"),
        (("Put", {"Item": {"p": {"S": "x" * 2049}}}), "exceeded the maximum size limit"),
        (("Delete", {"Key": {"p": {"N": "1"}}}), "does not match the schema"),
        (("Update", {**key("a"), "UpdateExpression": "SET a = b"}), "does not exist in the item"),
        (
            ("Update", {**key("a"), "UpdateExpression": "SET p = :one", "ExpressionAttributeValues": ONE}),
            "part of the key",
        ),
    ],
)
def test_invalid_action_cancels_the_transaction_with_a_reason(table, action, message):
    with refused("TransactionCanceledException", "ValidationError") as caught:
        transact(table, ("Put", {"Item": {"p": {"S": "new"}}}), action)
    assert message in caught.value.body["CancellationReasons"][1]["Message"]
    assert table.get(p="new") is None


@pytest.mark.parametrize(
    ("actions", "message"),
    [
        (
            [("Put", {"Item": {"p": {"S": "a"}}}), ("Delete", key("a"))],
            "Transaction request cannot include multiple operations on one item",
        ),
        ([], "length greater than or equal to 1"),
        ([("Delete", key(f"{n}")) for n in range(101)], "length less than or equal to 100"),
        ([("ConditionCheck", key("a"))], "must not be null"),
        ([("Put", {"Item": {"p": {"S": "a"}}, "ConditionExpression": "a = a"})], "distinct"),
        ([("Put", {"Item": {"p": {"S": "a"}, "b": {"SS": []}}})], "may not be empty"),
    ],
)
def test_malformed_transaction_raises_validation_error(table, actions, message):
    with invalid(message):
        transact(table, *actions)


def test_transaction_on_a_missing_table_raises_resource_not_found(db):
    with refused("ResourceNotFoundException"):
        transact(db, ("Delete", key("a")))


def test_client_request_token_makes_a_transaction_idempotent(table):
    add = ("Update", {**key("count"), "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": ONE})
    transact(table, add, token="mine")
    answer = transact(table, add, token="mine", ReturnConsumedCapacity="TOTAL")
    assert answer["ConsumedCapacity"] == [{"TableName": "things", "CapacityUnits": 2.0, "ReadCapacityUnits": 2.0}]
    assert table.get(p="count")["n"] == {"N": "1"}
    with refused("IdempotentParameterMismatchException"):
        transact(table, ("Delete", key("count")), token="mine")
    transact(table, add, token="another")
    assert table.get(p="count")["n"] == {"N": "2"}
    with invalid():
        transact(table, add, token="x" * 37)


def test_cancelled_transaction_does_not_consume_its_token(table):
    check = ("ConditionCheck", {**key("a"), "ConditionExpression": "attribute_exists(p)"})
    with refused("TransactionCanceledException"):
        transact(table, check, token="mine")
    table.put(p="a")
    assert transact(table, check, token="mine") == {}


def test_transact_get_returns_items_in_order_and_rejects_duplicates(table):
    table.put(p="a", n=1)
    gets = [{"Get": {"TableName": "things", **key(name)}} for name in ("zz", "a")]
    assert table("TransactGetItems", TransactItems=gets) == {"Responses": [{}, {"Item": values({"p": "a", "n": 1})}]}
    with invalid("multiple operations on one item"):
        table("TransactGetItems", TransactItems=gets[:1] * 2)


# Consumed capacity.


def capacity(answer):
    found = answer["ConsumedCapacity"]
    return found["CapacityUnits"] if isinstance(found, dict) else found


def test_consumed_capacity_is_reported_for_each_operation(table):
    told = {"ReturnConsumedCapacity": "TOTAL"}
    large = {"p": {"S": "k"}, "a": {"S": "x" * 5000}}
    assert capacity(table("PutItem", TableName="things", Item=large, **told)) == 5
    assert capacity(table("GetItem", TableName="things", Key={"p": {"S": "k"}}, **told)) == 1
    assert capacity(table("GetItem", TableName="things", Key={"p": {"S": "k"}}, ConsistentRead=True, **told)) == 2
    assert capacity(table("GetItem", TableName="things", Key={"p": {"S": "zz"}}, **told)) == 0.5
    assert capacity(table("PutItem", TableName="things", Item={"p": {"S": "k"}}, **told)) == 5  # old item is larger
    assert capacity(table("DeleteItem", TableName="things", Key={"p": {"S": "zz"}}, **told)) == 1
    assert capacity(table("Scan", TableName="things", **told)) == 0.5
    gets = [{"Get": {"TableName": "things", **key(name)}} for name in ("k", "zz")]
    expected = [{"TableName": "things", "CapacityUnits": 4.0, "ReadCapacityUnits": 4.0}]
    assert capacity(table("TransactGetItems", TransactItems=gets, **told)) == expected
    assert capacity(write(table, put(p="a"), put(p="b"), **told)) == [{"TableName": "things", "CapacityUnits": 2.0}]
    assert "ConsumedCapacity" not in table(
        "GetItem", TableName="things", Key={"p": {"S": "k"}}, ReturnConsumedCapacity="NONE"
    )


def test_consumed_capacity_includes_indexes(db):
    name = {
        "IndexName": "idx",
        "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "ALL"},
    }
    db.table(kinds={"g": "S"}, GlobalSecondaryIndexes=[name])
    answer = db("PutItem", TableName="things", Item=values({"p": "a", "g": "b"}), ReturnConsumedCapacity="INDEXES")
    assert answer["ConsumedCapacity"] == {
        "TableName": "things",
        "CapacityUnits": 2.0,
        "Table": {"CapacityUnits": 1.0},
        "GlobalSecondaryIndexes": {"idx": {"CapacityUnits": 1.0}},
    }


ENTRY = b'{"Put":{"TableName":"things","Item":{"p":{"S":"a"}}}}'


@pytest.mark.parametrize(
    ("operation", "opening", "entry", "end"),
    [
        ("BatchWriteItem", b'{"RequestItems":{"things":[', b'{"PutRequest":{"Item":{"p":{"S":"a"}}}}', b"]}}"),
        ("TransactWriteItems", b'{"TransactItems":[', ENTRY, b"]}"),
        ("PutItem", b'{"TableName":"things","Item":{"p":{"S":"a"},"l":{"L":[', b'{"S":""}', b"]}}}"),
        ("Scan", b'{"TableName":"things","AttributesToGet":[', b'"a"', b"]}"),
    ],
    ids=lambda one: one if isinstance(one, str) else "",
)
@pytest.mark.speed
def test_oversized_request_is_rejected_before_parsing(table, operation, opening, entry, end):
    body = opening + b",".join([entry] * (15_000_000 // len(entry))) + end
    began = time.process_time()
    with pytest.raises(Refusal):
        table.raw(operation, body)
    took_less(time.process_time() - began, 0.5)  # parsing would take seconds


def test_batch_write_accepts_25_large_items(table):
    items = [values({"p": f"k{number}", "v": "x" * 390_000}) for number in range(25)]
    table("BatchWriteItem", RequestItems={"things": [{"PutRequest": {"Item": item}} for item in items]})
    assert table.get(p="k24") == items[24]


@pytest.mark.parametrize(
    "action",
    [
        ("Put", {"Item": {"p": {"S": ""}}}),
        ("Delete", key("")),
        ("Update", {**key(""), "UpdateExpression": "SET a = :one", "ExpressionAttributeValues": ONE}),
        ("ConditionCheck", {**key(""), "ConditionExpression": "attribute_exists(p)"}),
    ],
)
def test_empty_key_in_a_transaction_raises_validation_error(table, action):
    message = "key attribute cannot contain an empty string value. Key: p"
    with invalid(message):
        transact(table, ("Put", {"Item": {"p": {"S": "new"}}}), action)
    with invalid(message):
        table("TransactGetItems", TransactItems=[{"Get": {"TableName": "things", **key("")}}])


@pytest.mark.parametrize("wrong", [{"z": {"S": "a"}}, {"p": {"N": "1"}}, {"p": {"S": "a"}, "s": {"S": "b"}}])
def test_transact_get_is_cancelled_by_a_key_that_violates_the_schema(table, wrong):
    gets = [{"Get": {"TableName": "things", "Key": one}} for one in ({"p": {"S": "a"}}, wrong)]
    with refused("TransactionCanceledException", r"specific reasons \[None, ValidationError\]") as caught:
        table("TransactGetItems", TransactItems=gets)
    assert caught.value.body["CancellationReasons"] == [
        {"Code": "None"},
        {"Code": "ValidationError", "Message": "The provided key element does not match the schema"},
    ]
