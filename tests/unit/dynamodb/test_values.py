"""Tests for validating and normalizing attribute values and items."""

import json

import pytest
from tests.harness.dynamo import invalid, refused


def nested(levels):
    value = {"S": "x"}
    for _ in range(levels):
        value = {"M": {"a": value}}
    return value


@pytest.mark.parametrize(
    ("sent", "returned"),
    [
        ({"N": "1.0"}, {"N": "1"}),
        ({"S": ""}, {"S": ""}),
        ({"B": ""}, {"B": ""}),
        ({"B": "AQI="}, {"B": "AQI="}),
        ({"NULL": True}, {"NULL": True}),
        ({"BOOL": False}, {"BOOL": False}),
        ({"L": []}, {"L": []}),
        ({"M": {}}, {"M": {}}),
        ({"SS": ["b", "", "a"]}, {"SS": ["", "a", "b"]}),
        ({"NS": ["10", "9.0"]}, {"NS": ["9", "10"]}),
        ({"S": "x", "N": None}, {"S": "x"}),
        ({"S": 'é𝄞"\n'}, {"S": 'é𝄞"\n'}),
        ({"L": [{"M": {"a": {"N": "1E2"}}}]}, {"L": [{"M": {"a": {"N": "100"}}}]}),
    ],
)
def test_value_round_trips_in_normalized_form(table, sent, returned):
    table.put(p="k", a=sent)
    assert table.get(p="k") == {"p": {"S": "k"}, "a": returned}


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({}, "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes"),
        ({"X": "1"}, "Supplied AttributeValue is empty"),
        ({"S": "a", "N": "1"}, "Supplied AttributeValue has more than one datatypes set, must contain exactly one"),
        ({"SS": []}, "An string set  may not be empty"),
        ({"NS": []}, "An number set  may not be empty"),
        ({"BS": []}, "Binary sets should not be empty"),
        ({"SS": ["a", "a"]}, r"Input collection \[a, a\] contains duplicates"),
        ({"NS": ["1", "1.0"]}, "contains duplicates"),
        ({"BS": ["AQ==", "AQ=="]}, "contains duplicates"),
        ({"NULL": False}, "Null attribute value types must have the value of true"),
        (nested(32), "Nesting Levels have exceeded supported limits"),
        ({"L": [{"N": "x"}]}, "cannot be converted to a numeric value: x"),
    ],
)
def test_invalid_attribute_value_is_rejected(table, value, message):
    with invalid(message):
        table.put(p="k", a=value)


@pytest.mark.parametrize(
    "value",
    [
        {"N": 12},
        {"S": 1},
        {"S": True},
        {"BOOL": "true"},
        {"B": "AQI"},
        {"B": "!!!!"},
        {"B": "AR=="},
        {"L": {}},
        {"M": []},
        {"SS": "a"},
        {"SS": [1]},
        {"NULL": 1},
        {"S": []},
        [],
        None,
    ],
)
def test_wrong_json_type_raises_serialization_exception(table, value):
    with refused("SerializationException"):
        table.put(p="k", a=value)


def test_31_levels_of_nested_maps_are_accepted(table):
    table.put(p="k", a=nested(31))
    assert table.get(p="k")["a"] == nested(31)


def test_item_size_limit_is_409600_bytes(table):
    table.put(p="k", a="x" * (409_600 - 3))
    with invalid("Item size has exceeded the maximum allowed size"):
        table.put(p="k", a="x" * (409_600 - 2))


def test_an_update_may_not_make_an_item_too_large(table):
    table.put(p="k", a="x" * 300_000)
    with invalid("Item size to update has exceeded the maximum allowed size"):
        table("UpdateItem", TableName="things", Key={"p": {"S": "k"}}, UpdateExpression="SET b = a")


@pytest.mark.parametrize(
    ("value", "size"),
    [
        ({"S": "é"}, 2),
        ({"B": "AQI="}, 2),
        ({"BOOL": True}, 1),
        ({"NULL": True}, 1),
        ({"SS": ["a", "bc"]}, 3),
        ({"L": []}, 3),
        ({"L": [{"S": "ab"}]}, 6),
        ({"M": {"k": {"S": "ab"}}}, 7),
        ({"N": "123456"}, 4),
    ],
)
def test_value_sizes_match_aws(value, size):
    from tenure.adapters.dynamodb.values import value_size

    assert value_size(value) == size


def test_lone_surrogate_raises_serialization_exception(table):
    body = b'{"TableName":"things","Item":{"p":{"S":"\\ud800"}}}'
    with refused("SerializationException"):
        table.raw("PutItem", body)


@pytest.mark.parametrize(
    ("key", "message"),
    [
        ({}, "The provided key element does not match the schema"),
        ({"q": {"S": "x"}}, "does not match the schema"),
        ({"p": {"N": "1"}}, "does not match the schema"),
        ({"p": {"S": "x"}, "s": {"S": "x"}}, "does not match the schema"),
        ({"p": {"S": ""}}, "The AttributeValue for a key attribute cannot contain an empty string value. Key: p"),
        ({"p": {"S": "x" * 2049}}, "Size of hashkey has exceeded the maximum size limit of2048 bytes"),
    ],
)
@pytest.mark.parametrize("operation", ["GetItem", "DeleteItem", "UpdateItem"])
def test_key_must_match_the_table_schema(table, operation, key, message):
    with invalid(message):
        table(operation, TableName="things", Key=key)


def test_put_with_an_invalid_key_reports_the_reason(db):
    db.table(sort="N")
    with invalid("Missing the key s in the item"):
        db.put(p="x")
    with invalid("Type mismatch for key s expected: N actual: S"):
        db.put(p="x", s="1")
    with invalid("cannot contain an empty string value. Key: p"):
        db.put(p="", s=1)


def test_sort_key_size_limit_is_1024_bytes(db):
    db.table(sort="S")
    db.put(p="x", s="y" * 1024)
    with invalid("Aggregated size of all range keys has exceeded the size limit of 1024 bytes"):
        db.put(p="x", s="y" * 1025)


def test_numerically_equal_keys_refer_to_the_same_item(db):
    db.table(kinds={"p": "N"})
    db.put(p={"N": "1"}, a="first")
    db.put(p={"N": "1.0"}, a="second")
    assert db("Scan", TableName="things")["Count"] == 1
    assert db.get(p={"N": "01"})["a"] == {"S": "second"}


def test_response_is_an_empty_object_if_there_is_no_result(table):
    assert table.put(p="k") == {}
    assert table("GetItem", TableName="things", Key={"p": {"S": "missing"}}) == {}
    assert table("UpdateItem", TableName="things", Key={"p": {"S": "k"}}) == {}
    assert table("DeleteItem", TableName="things", Key={"p": {"S": "missing"}}, ReturnValues="ALL_OLD") == {}


@pytest.mark.parametrize("opening", ["[", '{"a":', '{"M":{"a":', '{"L":['])
@pytest.mark.usefixtures("gc_disabled")
def test_unterminated_deeply_nested_json_is_rejected(table, opening):
    body = b'{"TableName":"things","Item":{"p":{"S":"k"},"a":' + opening.encode() * 200_000
    with refused("SerializationException"):
        table.raw("PutItem", body)


@pytest.mark.usefixtures("gc_disabled")
def test_well_formed_value_over_the_nesting_limit_is_rejected(table):
    levels = 400
    body = (
        '{"TableName":"things","Item":{"p":{"S":"k"},"a":' + '{"M":{"a":' * levels + '{"S":"x"}' + "}}" * levels + "}}"
    )
    json.loads(body)
    with invalid("Nesting Levels"):
        table.raw("PutItem", body.encode())


LONG = "n" * 65_536


@pytest.mark.parametrize(
    "members",
    [
        {"Item": {"p": {"S": "k"}, LONG: {"N": "1"}}},
        {"Item": {"p": {"S": "k"}, "m": {"M": {LONG: {"N": "1"}}}}},
        {
            "Item": {"p": {"S": "k"}},
            "ConditionExpression": "attribute_not_exists(#n)",
            "ExpressionAttributeNames": {"#n": LONG},
        },
    ],
)
def test_overlong_attribute_name_is_rejected(table, members):
    with invalid("Attribute name is too large, must be less than 65536 bytes"):
        table("PutItem", TableName="things", **members)
