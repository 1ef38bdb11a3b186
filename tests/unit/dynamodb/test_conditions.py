"""Tests for evaluating and validating condition expressions."""

import pytest
from tests.harness.dynamo import Refusal, invalid, refused, value
from tests.harness.speed import took_less

ITEM = {
    "p": "k",
    "n": 5,
    "s": "hello",
    "b": {"B": "AQID"},
    "l": {"L": [{"S": "a"}, {"N": "1"}, {"M": {"x": {"S": "deep"}}}]},
    "m": {"M": {"a": {"N": "1"}, "b.c": {"S": "dotted"}}},
    "ss": {"SS": ["x", "y"]},
    "ns": {"NS": ["1", "2"]},
    "t": {"BOOL": True},
    "nothing": {"NULL": True},
    "wide": "é𝄞",
    "bare": "",
}


def holds(db, expression, names=None, **given):
    """Return whether the expression matches `ITEM`."""
    more = {}
    if given:
        more["ExpressionAttributeValues"] = {f":{name}": value(plain) for name, plain in given.items()}
    if names:
        more["ExpressionAttributeNames"] = names
    page = db("Scan", TableName="things", FilterExpression=expression, **more)
    try:
        db("DeleteItem", TableName="things", Key={"p": {"S": "k"}}, ConditionExpression=expression, **more)
    except Refusal as error:
        if not error.name.startswith("ConditionalCheckFailed"):
            raise
        assert page["Count"] == 0
        return False
    db.put(**ITEM)
    assert page["Count"] == 1
    return True


@pytest.fixture
def item(table):
    table.put(**ITEM)
    return table


@pytest.mark.parametrize(
    ("expression", "given", "truth"),
    [
        ("n = :v", {"v": {"N": "5.0"}}, True),
        ("size(:v) > :n", {"v": "abc", "n": 2}, True),
        ("size(:v) = size(s)", {"v": {"L": []}}, False),
        ("n > size(:v)", {"v": {"SS": ["a", "b"]}}, True),
        ("attribute_type(:v, :t)", {"v": 1, "t": "N"}, True),
        ("attribute_type(:v, :t)", {"v": 1, "t": "S"}, False),
        ("begins_with(:v, s)", {"v": "hello, world"}, True),
        ("contains(:v, n)", {"v": {"NS": ["4", "5"]}}, True),
        ("n = :v", {"v": "5"}, False),
        ("n <> :v", {"v": "5"}, True),
        ("n < :v", {"v": 10}, True),
        ("n < :v", {"v": "9"}, False),
        ("n >= :v", {"v": 5}, True),
        ("s > :v", {"v": "Hello"}, True),
        ("s < :v", {"v": "hellp"}, True),
        ("b < :v", {"v": {"B": "AQIE"}}, True),
        ("b <= :v", {"v": {"B": "AQI="}}, False),
        ("gone = :v", {"v": 1}, False),
        ("gone <> :v", {"v": 1}, True),
        ("gone < :v", {"v": 1}, False),
        ("gone <> absent", {}, True),
        ("gone = absent", {}, False),
        ("NOT gone = :v", {"v": 1}, True),
        ("t < :v", {"v": 1}, False),
        ("t = :v", {"v": {"BOOL": True}}, True),
        ("nothing = :v", {"v": {"NULL": True}}, True),
        ("ss = :v", {"v": {"SS": ["y", "x"]}}, True),
        ("ns = :v", {"v": {"NS": ["2.0", "1"]}}, True),
        ("ss = :v", {"v": {"SS": ["y"]}}, False),
        ("n BETWEEN :a AND :b", {"a": 5, "b": 5}, True),
        ("n between :a and :b", {"a": 6, "b": 7}, False),
        (":v BETWEEN bare AND s", {"v": "a"}, True),
        ("s BETWEEN :a AND :b", {"a": 1, "b": 2}, False),
        ("n IN (:a, :b)", {"a": 1, "b": 5}, True),
        ("n in (:a)", {"a": "5"}, False),
        ("gone IN (:a)", {"a": 1}, False),
        ("attribute_exists(nothing)", {}, True),
        ("attribute_exists(m.a)", {}, True),
        ("attribute_exists(m.z)", {}, False),
        ("attribute_exists(l[2].x)", {}, True),
        ("attribute_exists(l[3])", {}, False),
        ("attribute_not_exists(s.x)", {}, True),
        ("attribute_type(nothing, :t)", {"t": "NULL"}, True),
        ("attribute_type(n, :t)", {"t": "S"}, False),
        ("begins_with(s, :v)", {"v": "he"}, True),
        ("begins_with(b, :v)", {"v": {"B": "AQI="}}, True),
        ("begins_with(n, :v)", {"v": "5"}, False),
        ("begins_with(s, :v)", {"v": ""}, True),
        ("contains(s, :v)", {"v": "ell"}, True),
        ("contains(b, :v)", {"v": {"B": "Ag=="}}, True),
        ("contains(ss, :v)", {"v": "x"}, True),
        ("contains(ns, :v)", {"v": {"N": "1.0"}}, True),
        ("contains(ns, :v)", {"v": "1"}, False),
        ("contains(l, :v)", {"v": 1}, True),
        ("contains(l, :v)", {"v": {"M": {"x": {"S": "deep"}}}}, True),
        ("contains(n, :v)", {"v": 5}, False),
        ("contains(m, :v)", {"v": "a"}, False),
        ("size(wide) = :v", {"v": 3}, True),
        ("size(b) = :v", {"v": 3}, True),
        ("size(ss) = :v", {"v": 2}, True),
        ("size(l) > :v", {"v": 2}, True),
        ("size(m) = :v", {"v": 2}, True),
        ("size(n) > :v", {"v": 0}, False),
        ("size(n) <> :v", {"v": 0}, True),
        ("size(gone) >= :v", {"v": 0}, False),
        ("n = :a OR n = :b AND s = :b", {"a": 5, "b": 1}, True),
        ("(n = :a OR n = :b) AND s = :b", {"a": 5, "b": 1}, False),
        ("NOT n = :a AND n = :b", {"a": 1, "b": 5}, True),
        ("NOT (n = :a OR n = :b)", {"a": 1, "b": 5}, False),
        ("NOT NOT n = :a", {"a": 5}, True),
        ("((n = :a) AND s <> :b)", {"a": 5, "b": 1}, True),
        ("attribute_not_exists(zz) OR zz < :d", {"d": 1}, True),
        ("attribute_exists(p) and attribute_exists(n) and attribute_exists(s) or attribute_exists(gone)", {}, True),
    ],
)
def test_condition_evaluates_to_the_expected_result(item, expression, given, truth):
    assert holds(item, expression, **given) is truth


def test_name_placeholder_containing_dots_is_not_a_path(item):
    assert holds(item, "m.#n = :v", {"#n": "b.c"}, v="dotted")
    assert not holds(item, "#n = :v", {"#n": "m.a"}, v=1)


def test_boto3_generated_expression_is_accepted(item):
    expression = "((NOT (attribute_exists(#n0.#n1[0]) OR #n2 IN (:v0, :v1))) AND size(#n3) > :v2)"
    assert holds(item, expression, {"#n0": "x", "#n1": "y", "#n2": "n", "#n3": "s"}, v0=1, v1=2, v2=3)


@pytest.mark.parametrize(
    ("expression", "given", "message"),
    [
        ("", {}, "Invalid FilterExpression: The expression can not be empty;"),
        ("   ", {}, "can not be empty"),
        (":v", {"v": 1}, 'Syntax error; token: "<EOF>"'),
        ("size(a)", {}, "not allowed to be used this way"),
        ("a", {}, "Syntax error"),
        ("a = :v b", {"v": 1}, 'Syntax error; token: "b", near: ":v b"'),
        ("a == :v", {"v": 1}, "Syntax error"),
        ("a = 5", {}, "Syntax error"),
        ("_a = :v", {"v": 1}, "Syntax error"),
        ("a-b = :v", {"v": 1}, "Syntax error"),
        ("1a = :v", {"v": 1}, "Syntax error"),
        ("a.1 = :v", {"v": 1}, "Syntax error"),
        ("(a = :v", {"v": 1}, "Syntax error"),
        ("a = :v)", {"v": 1}, "Syntax error"),
        ("a[:v] = :v", {"v": 1}, "Syntax error"),
        ("a ! :v", {"v": 1}, "Syntax error"),
        ("status = :v", {"v": 1}, "Attribute name is a reserved keyword; reserved keyword: status"),
        ("a.Data = :v", {"v": 1}, "reserved keyword: Data"),
        ("a = :w", {"v": 1}, "attribute value used in expression is not defined; attribute value: :w"),
        ("#a = :v", {"v": 1}, "attribute name: #a"),
        ("a = :v", {"v": 1, "unused": 2}, r"ExpressionAttributeValues unused in expressions: keys: \{:unused\}"),
        ("((a = :v))", {"v": 1}, "The expression has redundant parentheses;"),
        ("NOT ((a = :v))", {"v": 1}, "redundant parentheses"),
        (
            "a < :v",
            {"v": {"L": []}},
            "Incorrect operand type for operator or function; operator or function: <, operand type: L",
        ),
        ("NOT a < :v", {"v": {"BOOL": True}}, "operand type: BOOL"),
        ("attribute_exists(a) OR a BETWEEN :v AND :v", {"v": {"SS": ["a"]}}, "operator or function: BETWEEN"),
        ("begins_with(a, :v)", {"v": 1}, "operator or function: begins_with, operand type: N"),
        ("a BETWEEN :b AND :a", {"a": 1, "b": 2}, "requires upper bound to be greater than or equal to lower bound"),
        ("a BETWEEN :b AND :a", {"a": "1", "b": 2}, "requires same data type"),
        ("a = a", {}, "must be distinct"),
        ("contains(a.b, a.b)", {}, "must be distinct"),
        ("foo(a)", {}, "Invalid function name; function: foo"),
        ("Begins_With(a, :v)", {"v": "x"}, "Invalid function name"),
        ("SIZE(a) > :v", {"v": 1}, "Invalid function name"),
        ("begins_with(a)", {}, "Incorrect number of operands"),
        ("attribute_exists(:v)", {"v": 1}, "requires a document path"),
        ("attribute_not_exists(:v)", {"v": 1}, "requires a document path"),
        ("size(:v) = :v", {"v": 1}, "operator or function: size, operand type: N"),
        ("size(a, b) = :v", {"v": 1}, "operator or function: size, number of operands: 2"),
        ("size(size(a)) = :v", {"v": 1}, "not allowed to be used this way in an expression; function: size"),
        ("attribute_type(a, :v)", {"v": "X"}, "Invalid attribute type name found; type: X"),
        ("attribute_type(a, :v)", {"v": 1}, "operand type: N"),
        ("if_not_exists(a, :v) = :v", {"v": 1}, "not allowed"),
        ("a IN (" + ", ".join([":v"] * 101) + ")", {"v": 1}, "Incorrect number of operands"),
        (
            "a = :v" + " " * 4096,
            {"v": 1},
            "Expression size has exceeded the maximum allowed size; expression size: 4102",
        ),
        (" OR ".join(["a=:v"] * 151), {"v": 1}, "too many operators; operator count: 301"),
        ("a" + ".a" * 32 + " = :v", {"v": 1}, "too many nesting elements"),
        ("a[99999999999] = :v", {"v": 1}, "List index"),
    ],
)
def test_invalid_expression_is_rejected_even_on_an_empty_table(table, expression, given, message):
    more = {"ExpressionAttributeValues": {f":{name}": value(plain) for name, plain in given.items()}} if given else {}
    with invalid(message):
        table("Scan", TableName="things", FilterExpression=expression, **more)


@pytest.mark.parametrize(
    ("members", "message"),
    [
        (
            {"ExpressionAttributeValues": {":v": {"N": "1"}}},
            "ExpressionAttributeValues can only be specified when using expressions: ConditionExpression is null",
        ),
        (
            {"ExpressionAttributeNames": {"#v": "a"}},
            "ExpressionAttributeNames can only be specified when using expressions",
        ),
        (
            {"ConditionExpression": "attribute_exists(a)", "ExpressionAttributeValues": {}},
            "ExpressionAttributeValues must not be empty",
        ),
        (
            {"ConditionExpression": "attribute_exists(a)", "ExpressionAttributeNames": {}},
            "ExpressionAttributeNames must not be empty",
        ),
        (
            {"ConditionExpression": "attribute_exists(a)", "ExpressionAttributeNames": {"#n": "a"}},
            r"ExpressionAttributeNames unused in expressions: keys: \{#n\}",
        ),
        (
            {"ConditionExpression": "a = :a", "ExpressionAttributeValues": {":a": {"N": "x"}}},
            "contains invalid value: .* for key :a",
        ),
        (
            {"ConditionExpression": "a = :a", "ExpressionAttributeValues": {"a": {"N": "1"}}},
            'contains invalid key: Syntax error; key: "a"',
        ),
        (
            {"ConditionExpression": "a = :a", "Expected": {"a": {"Exists": False}}},
            "Can not use both expression and non-expression parameters",
        ),
    ],
)
def test_invalid_expression_attribute_names_or_values_are_rejected(table, members, message):
    with invalid(message):
        table("PutItem", TableName="things", Item={"p": {"S": "k"}}, **members)


@pytest.mark.parametrize(
    "text",
    [
        "(" * 200_000,
        "not " * 50_000,
        "(" * 4096,
        "not " * 1000 + "a",
        "(a=:v AND " * 400,
        "(NOT " * 299 + "a = :v" + ")" * 299,
        "NOT (" * 299 + "a = :v" + ")" * 299,
        "a" + "[0]" * 1300,
        "size(" * 800,
        "contains(" * 400,
        "a = " * 1000,
        "#" * 4096,
        ":" * 4000,
    ],
)
@pytest.mark.speed
def test_pathological_expressions_are_handled_quickly(table, text):
    import time

    began = time.process_time()
    try:
        table("Scan", TableName="things", FilterExpression=text, ExpressionAttributeValues={":v": {"N": "1"}})
    except Refusal as error:
        if not error.name.startswith("ValidationException"):
            raise
    took_less(time.process_time() - began, 0.25)


def test_condition_at_the_nesting_limit_is_evaluated(item):
    assert holds(item, "NOT (" * 298 + "n = :v" + ")" * 298, v=5)


def test_failed_condition_returns_the_item_if_requested(item):
    members = {"TableName": "things", "Key": {"p": {"S": "k"}}, "ConditionExpression": "attribute_not_exists(p)"}
    with refused("ConditionalCheckFailedException", "The conditional request failed") as caught:
        item("DeleteItem", **members)
    assert "Item" not in caught.value.body
    with refused("ConditionalCheckFailedException") as caught:
        item("DeleteItem", **members, ReturnValuesOnConditionCheckFailure="ALL_OLD")
    assert caught.value.body["Item"]["s"] == {"S": "hello"}


def test_put_if_not_exists_succeeds_only_once(table):
    members = {"TableName": "things", "Item": {"p": {"S": "lock"}}, "ConditionExpression": "attribute_not_exists(p)"}
    table("PutItem", **members)
    with refused("ConditionalCheckFailedException"):
        table("PutItem", **members)
