"""The compiled GetItem fast path must match the general path, or fall back to it."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.harness.dynamo import Database, Wire

from tenure.adapters.dynamodb.front import Front
from tenure.adapters.dynamodb.http import Clients, Connection

TABLES = {
    "by-text": {"kinds": {"p": "S"}},
    "by-number": {"kinds": {"n": "N"}},
    "by-both": {"kinds": {"p": "S", "s": "N"}},
    "by-bytes": {"kinds": {"b": "B"}},
}
ITEMS = {
    "by-text": [{"p": {"S": "one"}, "more": {"L": [{"S": "zwei"}, {"NULL": True}]}}, {"p": {"S": "x" * 2048}}],
    "by-number": [{"n": {"N": "12.5"}}, {"n": {"N": "-1"}, "a": {"SS": ["a"]}}],
    "by-both": [{"p": {"S": "one"}, "s": {"N": "7"}, "v": {"S": "ä"}}],
    "by-bytes": [{"b": {"B": "AAEC"}}],
}


@pytest.fixture(scope="module")
def db():
    database = Database()
    for name, table in TABLES.items():
        kinds = table["kinds"]
        database(
            "CreateTable",
            TableName=name,
            KeySchema=[
                {"AttributeName": key, "KeyType": kind} for key, kind in zip(kinds, ("HASH", "RANGE"), strict=False)
            ],
            AttributeDefinitions=[{"AttributeName": key, "AttributeType": kind} for key, kind in kinds.items()],
            BillingMode="PAY_PER_REQUEST",
        )
        for item in ITEMS[name]:
            database("PutItem", TableName=name, Item=item)
    yield database
    database.close()


def request(body, *headers, target="GetItem", length=None):
    length = len(body) if length is None else length
    head = [
        b"POST / HTTP/1.1",
        b"Host: 127.0.0.1:8000",
        f"X-Amz-Target: DynamoDB_20120810.{target}".encode(),
        b"Content-Length: %d" % length,
        *headers,
    ]
    return b"\r\n".join([*head, b"", body])


def both(db, data):
    """The answers of the fast path and of the general path."""
    return db.both_ways(Front(db.service), data)


@pytest.mark.parametrize(("table", "item"), [(name, item) for name, items in ITEMS.items() for item in items])
@pytest.mark.parametrize("spaces", [True, False])
def test_plain_get_item_uses_the_fast_path_unless_the_key_is_binary(db, table, item, spaces):
    key = {name: item[name] for name in TABLES[table]["kinds"]}
    for members in ({}, {"ConsistentRead": True}, {"ConsistentRead": False}):
        body = json.dumps({"TableName": table, "Key": key} | members, separators=None if spaces else (",", ":"))
        short, general = both(db, request(body.encode(), b"Connection: keep-alive", b"User-Agent: Boto3/1.40 (x; y)"))
        assert json.loads(general.partition(b"\r\n\r\n")[2]) == {"Item": item}
        assert short == (None if table == "by-bytes" else general)


def test_a_missing_item_takes_the_fast_path_too(db):
    short, general = both(db, request(b'{"Key": {"p": {"S": "nobody"}}, "TableName": "by-text"}'))
    assert short == general
    assert general.endswith(b"\r\n\r\n{}")


TEXTS = st.sampled_from(["one", "", "x" * 2048, "x" * 2049, "7", "12.50", "-1", "a b", 'a"b', "ä", "\\", "AAEC", "\0"])
VALUES = st.dictionaries(st.sampled_from(["S", "N", "B", "BOOL", "X"]), TEXTS | st.booleans(), max_size=2)
KEYS = st.dictionaries(st.sampled_from(["p", "s", "n", "b", "q"]), VALUES | TEXTS, max_size=3)
REQUESTS = st.fixed_dictionaries(
    {"TableName": st.sampled_from([*TABLES, "nowhere", "a", "arn:aws:dynamodb:::table/by-text"]), "Key": KEYS},
    optional={
        "ConsistentRead": st.booleans() | st.none(),
        "ProjectionExpression": st.sampled_from(["p", "more[0]"]),
        "ReturnConsumedCapacity": st.sampled_from(["TOTAL", "NONE"]),
        "Other": st.none(),
    },
)
PLAIN = st.sampled_from(
    [
        {"TableName": table, "Key": {name: item[name] for name in TABLES[table]["kinds"]}}
        for table, items in ITEMS.items()
        for item in items
    ]
)
HEADERS = st.sampled_from(
    """Connection: close|Connection: Keep-Alive|connection: upgrade|Upgrade: h2c|Expect: 100-continue|Origin: http://here
Transfer-Encoding: chunked|Content-Length: 3|Content-Length: 0|X: |X-Amz-Target: DynamoDB_20120810.ListTables| folded
X-Y: \xff|A b: c|X:\ty|Proxy-Connection: close""".replace("\n", "|")
    .encode("latin-1")
    .split(b"|")
)
INSTEAD = st.binary(max_size=3) | st.sampled_from([b'"', b"\r\n", b" ", b"{"])
CUTS = st.tuples(st.integers(0, 400), st.integers(0, 3), INSTEAD)


ODDITIES = {
    "header": HEADERS,
    "cut": CUTS,
    "length": st.integers(0, 200),
    "target": st.sampled_from(["ListTables", "GetItemX"]),
}
ODD = st.one_of(
    *(st.fixed_dictionaries({name: what}) for name, what in ODDITIES.items()),
    st.fixed_dictionaries({}, optional=ODDITIES),
)


@pytest.mark.system
@settings(max_examples=1500)
@given(plain=PLAIN, strange=st.none() | REQUESTS, odd=st.just({}) | ODD.map(dict), compact=st.booleans())
def test_fast_path_matches_the_general_path_on_fuzzed_requests(db, plain, strange, odd, compact):
    separators = (",", ":") if compact else None
    body = json.dumps(strange or plain, separators=separators, ensure_ascii=compact).encode()
    headers = [odd["header"]] if "header" in odd else []
    data = request(body, *headers, target=odd.get("target", "GetItem"), length=odd.get("length"))
    if "cut" in odd:
        at, size, instead = odd["cut"]
        data = data[:at] + instead + data[at + size :]
    short, general = both(db, data)
    assert short is None or short == general


def test_body_that_looks_like_a_request_is_not_parsed_as_one(db):
    inner = request(b'{"TableName": "by-text", "Key": {"p": {"S": "one"}}}')
    outer = request(inner)

    async def ask():
        connection, wire = Connection(Front(db.service), Clients()), Wire()
        connection.connection_made(wire)
        connection.data_received(outer[: -len(inner)])
        connection.data_received(inner)
        connection.data_received(inner)
        return wire.written

    first, second = db.run(ask()).split(b"HTTP/1.1 ")[1:]
    assert first.startswith(b"400")
    assert second.startswith(b"200")
