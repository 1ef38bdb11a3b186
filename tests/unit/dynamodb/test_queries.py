"""Query, Scan and projections."""

from itertools import pairwise

import pytest
from tests.harness.dynamo import invalid, refused, value, values


@pytest.fixture
def db_sorted(db):
    """Items a/1 to a/9 and b/1 to b/3, with numbers as sort keys."""
    db.table(sort="N")
    for number in range(1, 10):
        db.put(p="a", s=number, odd=number % 2, big={"S": "x" * 10})
    for number in range(1, 4):
        db.put(p="b", s=number)
    return db


def query(db, condition, operation="Query", names=None, given=None, **more):
    if given:
        more["ExpressionAttributeValues"] = {f":{name}": value(plain) for name, plain in given.items()}
    if names:
        more["ExpressionAttributeNames"] = names
    if condition is not None:
        more["KeyConditionExpression"] = condition
    return db(operation, TableName="things", **more)


def sorts(page, name="s"):
    return [next(iter(item[name].values())) for item in page["Items"]]


@pytest.mark.parametrize(
    ("condition", "given", "expected"),
    [
        ("p = :p", {}, "123456789"),
        (":p = p", {}, "123456789"),
        ("p = :p AND s = :a", {"a": 3}, "3"),
        ("s = :a and p = :p", {"a": 3}, "3"),
        ("p = :p AND s < :a", {"a": 3}, "12"),
        ("p = :p AND s <= :a", {"a": 3}, "123"),
        ("p = :p AND s > :a", {"a": 7}, "89"),
        ("p = :p AND s >= :a", {"a": 7}, "789"),
        ("p = :p AND :a <= s", {"a": 7}, "789"),
        ("p = :p AND s BETWEEN :a AND :b", {"a": 3, "b": 5}, "345"),
        ("(p = :p) AND (s > :a)", {"a": 8}, "9"),
        ("(p = :p AND s > :a)", {"a": 8}, "9"),
        ("p = :p AND s > :a", {"a": {"N": "2.5"}}, "3456789"),
    ],
)
def test_key_condition_selects_matching_items_in_both_directions(db_sorted, condition, given, expected):
    page = query(db_sorted, condition, given={"p": "a", **given})
    assert "".join(sorts(page)) == expected
    backwards = query(db_sorted, condition, given={"p": "a", **given}, ScanIndexForward=False)
    assert "".join(sorts(backwards)) == expected[::-1]


@pytest.mark.parametrize(
    ("condition", "given", "message"),
    [
        (None, {}, "Either the KeyConditions or KeyConditionExpression parameter must be specified"),
        ("s = :a", {"a": 1}, "Query condition missed key schema element: p"),
        ("p > :a", {"a": "x"}, "Query key condition not supported"),
        ("p = :a AND z = :b", {"a": "x", "b": 1}, "missed key schema element: s"),
        ("p = :a OR s = :b", {"a": "x", "b": 1}, "Invalid operator used in KeyConditionExpression: OR"),
        ("NOT p = :a", {"a": "x"}, "KeyConditionExpression: NOT"),
        ("p = :a AND s <> :b", {"a": "x", "b": 1}, "KeyConditionExpression: <>"),
        ("p = :a AND s IN (:b)", {"a": "x", "b": 1}, "KeyConditionExpression: IN"),
        ("p = :a AND attribute_exists(s)", {"a": "x"}, "KeyConditionExpression: attribute_exists"),
        ("p.x = :a", {"a": "x"}, "cannot have conditions on nested attributes"),
        ("p = :a AND p = :b", {"a": "x", "b": "y"}, "must only contain one condition per key"),
        ("p = :a AND s > :b AND s < :c", {"a": "x", "b": 1, "c": 2}, "one condition per key"),
        ("p = :a", {"a": 1}, "Condition parameter type does not match schema type"),
        ("p = :a AND s = :b", {"a": "x", "b": "1"}, "does not match schema type"),
        ("p = :a AND begins_with(s, :b)", {"a": "x", "b": "1"}, "does not match schema type"),
        ("p = :a AND begins_with(s, :b)", {"a": "x", "b": 1}, "begins_with, operand type: N"),
        ("p = :a", {"a": ""}, "empty string value"),
        ("p = :a AND s BETWEEN :b AND :c", {"a": "x", "b": 2, "c": 1}, "requires upper bound"),
        ("p = :a AND s = p", {"a": "x"}, "KeyConditionExpression"),
    ],
)
def test_invalid_key_condition_is_rejected(db_sorted, condition, given, message):
    with invalid(message):
        query(db_sorted, condition, given=given)


def test_begins_with_matches_string_sort_keys_by_prefix(db):
    db.table(sort="S")
    for text in ("a", "ab", "abc", "b", "a\x00", "é", "𝄞", "\uffff"):
        db.put(p="x", s=text)
    found = query(db, "p = :p AND begins_with(s, :b)", given={"p": "x", "b": "a"})
    assert sorts(found) == ["a", "a\x00", "ab", "abc"]
    assert sorts(query(db, "p = :p", given={"p": "x"}))[-3:] == ["é", "\uffff", "𝄞"]  # UTF-8 order, not UTF-16
    assert query(db, "p = :p AND begins_with(s, :b)", given={"p": "x", "b": ""})["Count"] == 8


def test_numbers_are_sorted_by_value(db):
    db.table(sort="N")
    written = ["-1E100", "-20", "-3", "-0.5", "-1E-100", "0", "1E-100", "0.5", "3", "20", "100", "1E100"]
    for number in reversed(written):
        db.put(p="x", s={"N": number})
    assert [float(number) for number in sorts(query(db, "p = :p", given={"p": "x"}))] == [float(one) for one in written]


def pages(db, ask):
    """Yield every page of a request."""
    start = {}
    for _ in range(100):
        page = ask(**start)
        yield page
        if "LastEvaluatedKey" not in page:
            return
        start = {"ExclusiveStartKey": page["LastEvaluatedKey"]}
    raise AssertionError("the pages have no end")


@pytest.mark.parametrize("limit", [1, 2, 3, 4, 9, 10])
@pytest.mark.parametrize("forward", [True, False])
def test_pagination_returns_every_item_once(db_sorted, limit, forward):
    found = [
        number
        for page in pages(
            db_sorted,
            lambda **start: query(
                db_sorted, "p = :p", given={"p": "a"}, Limit=limit, ScanIndexForward=forward, **start
            ),
        )
        for number in sorts(page)
    ]
    assert "".join(found) == ("123456789" if forward else "987654321")


def test_limit_is_applied_before_the_filter(db_sorted):
    page = query(db_sorted, "p = :p", given={"p": "a", "v": 0}, FilterExpression="odd = :v", Limit=1)
    assert (page["Items"], page["Count"], page["ScannedCount"]) == ([], 0, 1)
    assert page["LastEvaluatedKey"] == {"p": {"S": "a"}, "s": {"N": "1"}}


def test_query_page_is_limited_to_1_mb(db):
    db.table(sort="N")
    for number in range(12):
        db.put(p="a", s=number, big="x" * 300_000)
    found = list(pages(db, lambda **start: query(db, "p = :p", given={"p": "a"}, **start)))
    assert [page["Count"] for page in found] == [4, 4, 4, 0]


def test_select_count_returns_no_items(db_sorted):
    assert query(db_sorted, "p = :p", given={"p": "a"}, Select="COUNT") == {"Count": 9, "ScannedCount": 9}


def test_start_key_need_not_exist_but_must_match_schema_and_range(db_sorted):
    def ask(**start):
        return query(db_sorted, "p = :p AND s > :a", given={"p": "a", "a": 2}, ExclusiveStartKey=values(start))

    assert sorts(ask(p="a", s={"N": "4.5"})) == list("56789")
    with invalid("The provided starting key is invalid"):
        ask(p="a")
    with invalid("The provided starting key is invalid"):
        ask(p="a", s="x")
    with invalid("outside query boundaries"):
        ask(p="a", s=1)
    with invalid("outside query boundaries"):
        ask(p="b", s=3)


@pytest.mark.parametrize(
    ("more", "message"),
    [
        (
            {"Limit": 0},
            "Value '0' at 'limit' failed to satisfy constraint: Member must have value greater than or equal to 1",
        ),
        (
            {"FilterExpression": "s = :p"},
            "Filter Expression can only contain non-primary key attributes: Primary key attribute: s",
        ),
        ({"Select": "SPECIFIC_ATTRIBUTES"}, "SPECIFIC_ATTRIBUTES"),
        ({"Select": "COUNT", "ProjectionExpression": "a"}, "Cannot specify the ProjectionExpression"),
        ({"Select": "ALL_PROJECTED_ATTRIBUTES"}, "only when Querying using an IndexName"),
        ({"IndexName": "zzz"}, "The table does not have the specified index: zzz"),
        (
            {"QueryFilter": {"odd": {"ComparisonOperator": "NULL"}}},
            "Can not use both expression and non-expression parameters",
        ),
    ],
)
def test_invalid_query_parameters_are_rejected(db_sorted, more, message):
    with invalid(message):
        query(db_sorted, "p = :p", given={"p": "a"}, **more)


def test_legacy_key_conditions_and_filters_are_supported(db_sorted):
    conditions = {
        "p": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "a"}]},
        "s": {"ComparisonOperator": "GE", "AttributeValueList": [{"N": "3"}]},
    }
    odd = {"odd": {"ComparisonOperator": "EQ", "AttributeValueList": [{"N": "1"}]}}
    page = query(db_sorted, None, KeyConditions=conditions, QueryFilter=odd, AttributesToGet=["s"])
    assert page["Items"] == [{"s": {"N": number}} for number in "3579"]
    assert db_sorted("Scan", TableName="things", ScanFilter=odd)["Count"] == 5


P_IS_A = {"p": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "a"}]}}


@pytest.mark.parametrize(
    ("more", "found"),
    [
        ({"FilterExpression": "odd = :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}, "13579"),
        ({"ProjectionExpression": "s"}, "123456789"),
        ({"ProjectionExpression": "#s", "ExpressionAttributeNames": {"#s": "s"}}, "123456789"),
    ],
)
def test_legacy_key_conditions_work_with_filter_and_projection_expressions(db_sorted, more, found):
    assert sorts(db_sorted("Query", TableName="things", KeyConditions=P_IS_A, **more)) == list(found)


@pytest.mark.parametrize(
    "more",
    [
        {"KeyConditionExpression": "p = :p"},
        {"FilterExpression": "odd = :p", "QueryFilter": {"odd": {"ComparisonOperator": "NULL"}}},
        {"ProjectionExpression": "s", "AttributesToGet": ["s"]},
    ],
)
def test_legacy_parameter_conflicts_with_its_expression_equivalent(db_sorted, more):
    with invalid("Can not use both expression and non-expression parameters"):
        db_sorted("Query", TableName="things", KeyConditions=P_IS_A, **more)


@pytest.mark.parametrize("names", ["psa", "psod", "xyz"])
def test_more_than_two_key_conditions_are_rejected(db_sorted, names):
    given = {":v": {"S": "a"}}
    tests = " AND ".join(f"{name} = :v" for name in names)
    with invalid("Conditions can be of length 1 or 2 only"):
        db_sorted("Query", TableName="things", KeyConditionExpression=tests, ExpressionAttributeValues=given)
    with invalid("Conditions can be of length 1 or 2 only"):
        db_sorted("Query", TableName="things", KeyConditions=dict.fromkeys(names, P_IS_A["p"]))


# Scans.


def test_a_scan_keeps_partitions_together_and_in_order(db_sorted):
    found = [(item["p"]["S"], int(item["s"]["N"])) for item in db_sorted("Scan", TableName="things")["Items"]]
    assert len(found) == 12
    assert [number for name, number in found if name == "a"] == list(range(1, 10))
    assert len([1 for one, other in pairwise(found) if one[0] != other[0]]) == 1


@pytest.mark.parametrize("segments", [1, 2, 3, 7, 64])
def test_segments_are_disjoint_and_complete(db, segments):
    db.table()
    for number in range(200):
        db.put(p=f"k{number}")
    found = []
    sizes = []
    for segment in range(segments):
        part = [
            item["p"]["S"]
            for page in pages(
                db,
                lambda segment=segment, **start: db(
                    "Scan", TableName="things", Segment=segment, TotalSegments=segments, Limit=30, **start
                ),
            )
            for item in page["Items"]
        ]
        found += part
        sizes.append(len(part))
    assert sorted(found) == sorted(f"k{number}" for number in range(200))
    assert max(sizes) < 3 * 200 / segments + 5


@pytest.mark.parametrize(
    ("more", "message"),
    [
        ({"Segment": 5, "TotalSegments": 5}, "Segment: 5 is not less than TotalSegments: 5"),
        ({"Segment": 1}, "TotalSegments parameter is required .* when parameter Segment is present"),
        ({"TotalSegments": 4}, "Segment parameter is required .* when parameter TotalSegments is present"),
        ({"Segment": 0, "TotalSegments": 1_000_001}, "Member must have value less than or equal to 1000000"),
        (
            {"ExclusiveStartKey": {"p": {"S": "a"}}},
            "The provided starting key is invalid: The provided key element does not match the schema",
        ),
    ],
)
def test_invalid_scan_parameters_are_rejected(db_sorted, more, message):
    with invalid(message):
        db_sorted("Scan", TableName="things", **more)


def test_start_key_from_another_segment_is_rejected(db):
    db.table()
    for number in range(20):
        db.put(p=f"k{number}")
    halves = [{"TableName": "things", "TotalSegments": 2, "Segment": segment} for segment in (0, 1)]
    starts = [db("Scan", **half, Limit=1)["LastEvaluatedKey"] for half in halves]
    for half, own, others in zip(halves, starts, reversed(starts), strict=True):
        assert db("Scan", **half, ExclusiveStartKey=own)["Count"]
        with invalid(f"Please use ExclusiveStartKey with correct Segment. TotalSegments: 2 Segment: {half['Segment']}"):
            db("Scan", **half, ExclusiveStartKey=others)


def test_scan_of_a_missing_table_raises_resource_not_found(db):
    with refused("ResourceNotFoundException", "Requested resource not found"):
        db("Scan", TableName="nowhere")


# Projections.

DOCUMENT = {
    "p": "k",
    "a": 1,
    "b": {"L": [{"N": "0"}, {"N": "1"}, {"M": {"x": {"S": "deep"}}}]},
    "m": {"M": {"x": {"N": "1"}, "y": {"N": "2"}}},
}


@pytest.mark.parametrize(
    ("projection", "expected"),
    [
        ("a", {"a": 1}),
        ("a, zz", {"a": 1}),
        ("zz", {}),
        ("m.x", {"m": {"M": {"x": {"N": "1"}}}}),
        ("m.zz", {}),
        ("b[2], b[0]", {"b": {"L": [{"N": "0"}, {"M": {"x": {"S": "deep"}}}]}}),
        ("b[2].x, b[9]", {"b": {"L": [{"M": {"x": {"S": "deep"}}}]}}),
        ("a.x", {}),
        ("p, a", {"p": "k", "a": 1}),
    ],
)
def test_projection_returns_only_the_requested_paths(table, projection, expected):
    table.put(**DOCUMENT)
    members = {"TableName": "things", "ProjectionExpression": projection}
    assert table("GetItem", Key={"p": {"S": "k"}}, **members)["Item"] == values(expected)
    assert table("Scan", **members)["Items"] == [values(expected)]
    got = {"Get": {"Key": {"p": {"S": "k"}}, **members}}
    assert table("TransactGetItems", TransactItems=[got])["Responses"] == [
        {"Item": values(expected)} if expected else {}
    ]


@pytest.mark.parametrize(
    ("projection", "message"),
    [
        ("a, a", "Two document paths overlap"),
        ("a, a.b", "overlap"),
        ("a.b, a[1]", "Two document paths conflict"),
        ("a b", "Syntax error"),
        ("a,", "Syntax error"),
        ("#a", "attribute name used in the document path is not defined"),
        ("name", "reserved keyword: name"),
        (":a", "Syntax error"),
        ("", "can not be empty"),
        ("a[x]", "Syntax error"),
    ],
)
def test_invalid_projection_is_rejected(table, projection, message):
    with invalid(message):
        table("GetItem", TableName="things", Key={"p": {"S": "k"}}, ProjectionExpression=projection)


def test_projection_of_a_missing_item_returns_an_empty_response(table):
    assert table("GetItem", TableName="things", Key={"p": {"S": "k"}}, ProjectionExpression="a") == {}


def test_a_table_may_be_named_by_its_arn(table):
    table.put(p="k")
    arn = table("DescribeTable", TableName="things")["Table"]["TableArn"]
    assert table.get(arn, p="k") == {"p": {"S": "k"}}
