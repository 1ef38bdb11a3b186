"""Tests for update expressions."""

import pytest
from tests.harness.dynamo import Refusal, invalid, value, values

ITEM = {
    "p": "k",
    "n": 5,
    "s": "text",
    "l": {"L": [{"N": str(number)} for number in range(5)]},
    "m": {"M": {"x": {"N": "1"}, "deep": {"M": {}}}},
    "ss": {"SS": ["a", "b"]},
    "ns": {"NS": ["1", "2"]},
}


@pytest.fixture
def item(table):
    table.put(**ITEM)
    return table


def update(db, expression=None, key="k", returns="ALL_NEW", names=None, **given):
    more = {}
    if expression is not None:
        more["UpdateExpression"] = expression
    if given:
        more["ExpressionAttributeValues"] = {f":{name}": value(plain) for name, plain in given.items()}
    if names:
        more["ExpressionAttributeNames"] = names
    answer = db("UpdateItem", TableName="things", Key={"p": {"S": key}}, ReturnValues=returns, **more)
    return answer.get("Attributes")


def numbers(*found):
    return {"L": [{"N": str(number)} for number in found]}


@pytest.mark.parametrize(
    ("expression", "given", "changed"),
    [
        ("SET n = :v", {"v": 1}, {"n": 1}),
        ("set n = n + :v", {"v": {"N": "0.1"}}, {"n": {"N": "5.1"}}),
        ("SET n = :v - n", {"v": 1}, {"n": -4}),
        ("SET n = s, s = n", {}, {"n": "text", "s": 5}),
        ("SET a = n REMOVE n", {}, {"a": 5, "n": None}),
        ("REMOVE n SET a = n", {}, {"a": 5, "n": None}),
        ("SET a = if_not_exists(n, :z) + :v", {"z": 0, "v": 1}, {"a": 6}),
        ("SET a = if_not_exists(a, :z) + :v", {"z": 0, "v": 1}, {"a": 1}),
        ("SET a = if_not_exists(zz, if_not_exists(yy, n))", {}, {"a": 5}),
        ("SET n = (n + :v)", {"v": 1}, {"n": 6}),
        ("SET n = (:v)", {"v": 1}, {"n": 1}),
        ("SET l = list_append(l, :v)", {"v": {"L": [{"N": "9"}]}}, {"l": numbers(0, 1, 2, 3, 4, 9)}),
        ("SET l = list_append(:v, l)", {"v": {"L": [{"N": "9"}]}}, {"l": numbers(9, 0, 1, 2, 3, 4)}),
        (
            "SET l = list_append(if_not_exists(zz, :e), :v)",
            {"e": {"L": []}, "v": {"L": [{"N": "9"}]}},
            {"l": numbers(9)},
        ),
        ("SET l[1] = :v", {"v": 9}, {"l": numbers(0, 9, 2, 3, 4)}),
        ("SET l[99] = :a, l[50] = :b", {"a": 99, "b": 50}, {"l": numbers(0, 1, 2, 3, 4, 50, 99)}),
        ("REMOVE l[0], l[2]", {}, {"l": numbers(1, 3, 4)}),
        ("REMOVE l[1] SET l[3] = :v", {"v": 9}, {"l": numbers(0, 2, 9, 4)}),
        ("REMOVE l[9]", {}, {}),
        ("SET m.x = :v, m.deep.y = :v", {"v": 2}, {"m": {"M": {"x": {"N": "2"}, "deep": {"M": {"y": {"N": "2"}}}}}}),
        ("REMOVE m.x, m.zz", {}, {"m": {"M": {"deep": {"M": {}}}}}),
        ("ADD n :v", {"v": 3}, {"n": 8}),
        ("ADD a :v", {"v": 3}, {"a": 3}),
        ("ADD m.x :v", {"v": 3}, {"m": {"M": {"x": {"N": "4"}, "deep": {"M": {}}}}}),
        ("ADD ss :v", {"v": {"SS": ["c", "a"]}}, {"ss": {"SS": ["a", "b", "c"]}}),
        ("ADD ns :v", {"v": {"NS": ["10", "2.0"]}}, {"ns": {"NS": ["1", "2", "10"]}}),
        ("ADD fresh :v", {"v": {"SS": ["c"]}}, {"fresh": {"SS": ["c"]}}),
        ("DELETE ss :v", {"v": {"SS": ["a", "z"]}}, {"ss": {"SS": ["b"]}}),
        ("DELETE ss :v", {"v": {"SS": ["a", "b"]}}, {"ss": None}),
        ("DELETE zz :v", {"v": {"SS": ["a"]}}, {}),
        (
            "SET a = :v REMOVE s ADD n :v DELETE ss :w",
            {"v": 1, "w": {"SS": ["a"]}},
            {"a": 1, "s": None, "n": 6, "ss": {"SS": ["b"]}},
        ),
    ],
)
def test_update_expression_produces_the_expected_item(item, expression, given, changed):
    expected = {name: value(plain) for name, plain in {**ITEM, **changed}.items() if plain is not None}
    assert update(item, expression, **given) == expected
    assert item.get(p="k") == expected


@pytest.mark.parametrize(
    ("expression", "given", "message"),
    [
        ("INVALID SYNTAX", {}, 'Invalid UpdateExpression: Syntax error; token: "INVALID", near: "INVALID SYNTAX"'),
        ("", {}, "The expression can not be empty"),
        ("SET a = :v SET b = :v", {"v": 1}, 'The "SET" section can only be used once in an update expression;'),
        ("SET a :v", {"v": 1}, "Syntax error"),
        ("SET a = :v,", {"v": 1}, "Syntax error"),
        ("SET a = :v + :v + :v", {"v": 1}, "Syntax error"),
        ("SET a = (:v + :v) + :v", {"v": 1}, "Syntax error"),
        ("SET a = ((:v))", {"v": 1}, "redundant parentheses"),
        ("SET a = size(n)", {}, "The function is not allowed in an update expression; function: size"),
        ("SET a = foo(n)", {}, "Invalid function name; function: foo"),
        ("SET a = if_not_exists(:v, :v)", {"v": 1}, "requires a document path"),
        ("SET a = list_append(l)", {}, "Incorrect number of operands"),
        ("SET a = zz", {}, "The provided expression refers to an attribute that does not exist in the item"),
        ("SET a = n + zz", {}, "does not exist in the item"),
        ("SET a = s + :v", {"v": 1}, "An operand in the update expression has an incorrect data type"),
        (
            "SET a = n + :v",
            {"v": "x"},
            "Incorrect operand type for operator or function; operator: \\+, operand type: S",
        ),
        ("SET a = list_append(l, :v)", {"v": 1}, "operator or function: list_append, operand type: N"),
        ("SET a = list_append(l, n)", {}, "incorrect data type"),
        ("SET zz.a = :v", {"v": 1}, "The document path provided in the update expression is invalid for update"),
        ("SET n.a = :v", {"v": 1}, "invalid for update"),
        ("SET m[0] = :v", {"v": 1}, "invalid for update"),
        ("SET l.a = :v", {"v": 1}, "invalid for update"),
        ("REMOVE zz.a", {}, "invalid for update"),
        ("SET l[9].a = :v", {"v": 1}, "invalid for update"),
        ("ADD s :v", {"v": 1}, "incorrect data type"),
        ("ADD a :v", {"v": "x"}, "Incorrect operand type for operator or function; operator: ADD, operand type: S"),
        ("ADD ss :v", {"v": {"NS": ["1"]}}, "incorrect data type"),
        ("DELETE n :v", {"v": 1}, "operator: DELETE, operand type: N"),
        ("DELETE n :v", {"v": {"SS": ["a"]}}, "incorrect data type"),
        (
            "SET a = :v, a.b = :v",
            {"v": 1},
            r"Two document paths overlap with each other; .*; path one: \[a\], path two: \[a, b\]",
        ),
        ("SET a = :v REMOVE a", {"v": 1}, "overlap"),
        ("SET a.b = :v, a = :v", {"v": 1}, "overlap"),
        (
            "SET a.b = :v, a[1] = :v",
            {"v": 1},
            r"conflict with each other; .*path one: \[a, b\], path two: \[a, \[1\]\]",
        ),
        ("SET p = :v", {"v": 1}, "Cannot update attribute p. This attribute is part of the key"),
        ("REMOVE p", {}, "part of the key"),
        ("SET n = n + :v", {"v": {"N": "1E-38"}}, "Number overflow"),
        ("SET a = :v + :n", {"v": {"N": "1E50"}, "n": 1}, "Number overflow"),
        ("SET l = list_append(list_append(l, :v), :v)", {"v": numbers(1)}, "used this way .* function: list_append"),
        ("SET l = if_not_exists(l, list_append(:v, :v))", {"v": numbers(1)}, "used this way .* function: list_append"),
        ("SET a = " + "list_append(" * 299, {}, "nesting|Syntax"),
        ("SET a = " + "(" * 4000, {}, "redundant"),
        ("SET a = " + "(if_not_exists(a," * 200, {}, "nesting"),
    ],
)
def test_invalid_update_is_rejected_and_leaves_the_item_unchanged(item, expression, given, message):
    with invalid(message):
        update(item, expression, **given)
    assert item.get(p="k") == values(ITEM)


@pytest.mark.parametrize(
    ("expression", "given", "returns", "expected"),
    [
        ("SET n = :v", {"v": 1}, "UPDATED_OLD", {"n": 5}),
        ("SET n = :v", {"v": 1}, "UPDATED_NEW", {"n": 1}),
        ("SET n = n", {}, "UPDATED_NEW", {"n": 5}),
        ("SET m.x = :v", {"v": 2}, "UPDATED_NEW", {"m": {"M": {"x": {"N": "2"}}}}),
        ("SET m.x = :v", {"v": 2}, "UPDATED_OLD", {"m": {"M": {"x": {"N": "1"}}}}),
        ("REMOVE n", {}, "UPDATED_NEW", None),
        ("REMOVE n", {}, "UPDATED_OLD", {"n": 5}),
        ("SET a = :v", {"v": 1}, "UPDATED_OLD", None),
        ("SET l[100] = :v", {"v": 1}, "UPDATED_NEW", None),
        ("SET l[1] = :v, l[3] = :v", {"v": 7}, "UPDATED_NEW", {"l": numbers(7, 7)}),
        ("REMOVE l[1], l[9]", {}, "UPDATED_OLD", {"l": numbers(1)}),
        ("REMOVE l[1]", {}, "UPDATED_NEW", {"l": numbers(2)}),  # the element now at index 1
        ("REMOVE l[4]", {}, "UPDATED_NEW", None),
        ("SET l[0] = :v REMOVE l[1]", {"v": 7}, "UPDATED_NEW", {"l": numbers(7, 2)}),
        ("SET n = :v", {"v": 1}, "NONE", None),
    ],
)
def test_return_values_selects_the_returned_attributes(item, expression, given, returns, expected):
    assert update(item, expression, returns=returns, **given) == (None if expected is None else values(expected))


def test_all_old_returns_nothing_for_a_missing_item(table):
    assert update(table, "SET a = :v", v=1, returns="ALL_OLD") is None


def test_each_update_action_counts_towards_the_operator_limit(table):
    with invalid("too many operators; operator count: 301"):
        update(table, "REMOVE " + ",".join(f"a{number}" for number in range(301)))


@pytest.mark.parametrize(
    ("expression", "given", "expected"),
    [
        ("SET a = :v", {"v": 1}, {"a": 1}),
        ("ADD a :v", {"v": 1}, {"a": 1}),
        (None, {}, {}),
        ("REMOVE a", {}, None),
        ("REMOVE a.b", {}, None),
        ("DELETE a :v", {"v": {"SS": ["x"]}}, None),
        ("SET a = :v REMOVE b.c", {"v": 1}, {"a": 1}),
    ],
)
def test_update_creates_missing_item_unless_remove_only(table, expression, given, expected):
    update(table, expression, key="new", **given)
    assert table.get(p="new") == (None if expected is None else values({"p": "new", **expected}))


def test_lowercase_set_keyword_used_by_celery_is_accepted(table):
    for count in (1, 2, 3):
        returned = update(
            table, "set chord_count = if_not_exists(chord_count, :z) + :num", returns="UPDATED_NEW", num=1, z=0
        )
        assert returned == {"chord_count": {"N": str(count)}}


def test_put_and_delete_support_return_values_all_old(item):
    new = {"TableName": "things", "Item": {"p": {"S": "k"}}}
    with invalid("ReturnValues can only be ALL_OLD or NONE"):
        item("PutItem", **new, ReturnValues="ALL_NEW")
    assert item("PutItem", **new, ReturnValues="ALL_OLD")["Attributes"]["n"] == {"N": "5"}
    assert item("DeleteItem", TableName="things", Key=new["Item"], ReturnValues="ALL_OLD")["Attributes"] == new["Item"]
    assert "Attributes" not in item("PutItem", **new, ReturnValues="ALL_OLD")


# Legacy parameters.


def old_update(db, returns="ALL_NEW", **updates):
    return db("UpdateItem", TableName="things", Key={"p": {"S": "k"}}, AttributeUpdates=updates, ReturnValues=returns)[
        "Attributes"
    ]


def test_legacy_attribute_updates_support_put_add_and_delete(item):
    changed = old_update(
        item,
        a={"Value": {"S": "new"}},
        n={"Value": {"N": "2"}, "Action": "ADD"},
        s={"Action": "DELETE"},
        ss={"Value": {"SS": ["a"]}, "Action": "DELETE"},
        l={"Value": {"L": [{"N": "5"}]}, "Action": "ADD"},
    )
    assert changed["a"] == {"S": "new"}
    assert changed["n"] == {"N": "7"}
    assert "s" not in changed
    assert changed["ss"] == {"SS": ["b"]}
    assert changed["l"] == numbers(0, 1, 2, 3, 4, 5)
    with invalid("Only DELETE action is allowed when no attribute value is specified"):
        old_update(item, a={"Action": "PUT"})


@pytest.mark.parametrize(
    ("name", "action", "operand"),
    [
        ("s", "DELETE", {"NS": ["1"]}),
        ("ss", "DELETE", {"NS": ["1"]}),
        ("s", "ADD", {"N": "1"}),
        ("n", "ADD", {"SS": ["a"]}),
        ("n", "ADD", {"L": [{"N": "1"}]}),
    ],
)
def test_legacy_update_with_a_mismatched_type_is_rejected(item, name, action, operand):
    with invalid("Type mismatch for attribute to update"):
        old_update(item, **{name: {"Action": action, "Value": operand}})


@pytest.mark.parametrize(
    ("operator", "listed", "message"),
    [
        ("CONTAINS", [{"L": [{"N": "1"}]}], "CONTAINS is not valid for L AttributeValue type"),
        ("NOT_CONTAINS", [{"M": {}}], "NOT_CONTAINS is not valid for M AttributeValue type"),
        ("CONTAINS", [{"SS": ["a"]}], "CONTAINS is not valid for SS AttributeValue type"),
        ("BEGINS_WITH", [{"N": "1"}], "BEGINS_WITH is not valid for N AttributeValue type"),
        ("LT", [{"BOOL": True}], "LT is not valid for BOOL AttributeValue type"),
        ("IN", [{"S": "a"}, {"N": "1"}], "AttributeValueList must be of same type"),
        ("BETWEEN", [{"S": "a"}, {"N": "1"}], "AttributeValueList must be of same type"),
        ("BETWEEN", [{"N": "10"}, {"N": "9"}], "lower bound is greater than the upper bound"),
    ],
)
def test_legacy_comparison_with_invalid_operands_is_rejected(table, operator, listed, message):
    test = {"a": {"ComparisonOperator": operator, "AttributeValueList": listed}}
    with invalid(message):
        table("DeleteItem", TableName="things", Key={"p": {"S": "k"}}, Expected=test)
    with invalid(message):
        table("Scan", TableName="things", ScanFilter=test)


@pytest.mark.parametrize(
    ("expected", "operator", "truth"),
    [
        ({"n": {"Value": {"N": "5"}}}, None, True),
        ({"n": {"Value": {"N": "6"}, "Exists": True}}, None, False),
        ({"zz": {"Exists": False}}, None, True),
        ({"n": {"Exists": False}}, None, False),
        ({"n": {"ComparisonOperator": "GT", "AttributeValueList": [{"N": "4"}]}}, None, True),
        ({"n": {"ComparisonOperator": "BETWEEN", "AttributeValueList": [{"N": "4"}, {"N": "6"}]}}, None, True),
        ({"zz": {"ComparisonOperator": "NULL"}}, None, True),
        ({"zz": {"ComparisonOperator": "NOT_CONTAINS", "AttributeValueList": [{"S": "a"}]}}, None, False),
        ({"ss": {"ComparisonOperator": "NOT_CONTAINS", "AttributeValueList": [{"S": "z"}]}}, None, True),
        ({"n": {"ComparisonOperator": "IN", "AttributeValueList": [{"N": "4"}, {"N": "5"}]}}, None, True),
        ({"n": {"Value": {"N": "6"}}, "s": {"Value": {"S": "text"}}}, "OR", True),
        ({"n": {"Value": {"N": "6"}}, "s": {"Value": {"S": "text"}}}, "AND", False),
    ],
)
def test_legacy_expected_conditions_are_evaluated(item, expected, operator, truth):
    more = {} if operator is None else {"ConditionalOperator": operator}
    try:
        item("PutItem", TableName="things", Item=values(ITEM), Expected=expected, **more)
    except Refusal as error:
        if not error.name.startswith("ConditionalCheckFailedException"):
            raise
        assert not truth
    else:
        assert truth


@pytest.mark.parametrize(
    "members",
    [
        {"Expected": {"n": {}}},
        {"Expected": {"n": {"Exists": True}}},
        {"Expected": {"n": {"Exists": False, "Value": {"N": "1"}}}},
        {"Expected": {"n": {"ComparisonOperator": "EQ"}}},
        {"Expected": {"n": {"ComparisonOperator": "NOPE"}}},
        {"ConditionalOperator": "OR"},
        {"Expected": {"n": {"ComparisonOperator": "BETWEEN", "AttributeValueList": [{"N": "1"}]}}},
    ],
)
def test_invalid_legacy_expected_condition_is_rejected(table, members):
    with invalid():
        table("PutItem", TableName="things", Item={"p": {"S": "k"}}, **members)
