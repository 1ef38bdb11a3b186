"""Copying DynamoDB tables between endpoints."""

import contextlib
import http.server
import json
import os
import threading
import urllib.error
import urllib.request

import boto3
import pytest
from tests.harness.memory_space import MemorySpace
from tests.harness.progress_notes import Notes
from tests.harness.waiting import HANG_S

from tenure.adapters.dynamodb import serve
from tenure.migration import tables
from tenure.migration.report import MigrationError, Report
from tenure.migration.tables import Endpoint, copy_tables

from .servers import tenure

UNITS = {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}
EVERY_TYPE = {
    "binary": {"B": b"\x00\xff"},
    "sets": {"L": [{"SS": ["a"]}, {"NS": ["0.1"]}, {"BS": [b"\x80"]}]},
    "map": {"M": {"none": {"NULL": True}, "no": {"BOOL": False}, "long": {"N": "1" * 38}}},
}


def key(*names):
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]


def attributes(**types):
    return [{"AttributeName": name, "AttributeType": type} for name, type in types.items()]


def index(name, *names):
    return {"IndexName": name, "KeySchema": key(*names), "Projection": {"ProjectionType": "KEYS_ONLY"}}


def create_plain(client, **more):
    table = {"KeySchema": key("id"), "AttributeDefinitions": attributes(id="S"), "BillingMode": "PAY_PER_REQUEST"}
    client.create_table(TableName="plain", **table | more)


@pytest.fixture
def clients(tmp_path, monkeypatch):
    """Clients of two endpoints, each of which accepts only the key of its own profile."""
    names = ("old", "new")
    profiles = (f"[{name}]\naws_access_key_id = {name}\naws_secret_access_key = {name}-secret\n" for name in names)
    (tmp_path / "keys").write_text("".join(profiles))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "keys"))
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with contextlib.ExitStack() as stack:

        def client(name):
            server = stack.enter_context(serve(MemorySpace(), "127.0.0.1:0", keys={name: f"{name}-secret"}))
            made = boto3.Session(profile_name=name).client("dynamodb", "us-east-1", endpoint_url=server.url)
            return stack.enter_context(contextlib.closing(made))

        yield list(map(client, names))


def copy(old, new, *, replace=False, kind=Endpoint):
    endpoints = Endpoint(old.meta.endpoint_url, "old", Notes()), kind(new.meta.endpoint_url, "new", Notes())
    return copy_tables(*endpoints, ["plain"], Notes(), replace=replace, check=True)


def test_tables_are_copied_with_their_definitions_and_items(clients):
    old, new = clients
    create_plain(old)
    old.create_table(
        TableName="orders",
        KeySchema=key("customer", "number"),
        AttributeDefinitions=attributes(customer="S", number="N", binary="B"),
        ProvisionedThroughput=UNITS,
        GlobalSecondaryIndexes=[index("global", "binary") | {"ProvisionedThroughput": UNITS}],
        LocalSecondaryIndexes=[index("local", "customer", "binary")],
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"},
        Tags=[{"Key": "team", "Value": "shop"}],
    )
    old.update_time_to_live(TableName="orders", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"})
    for n in range(110):
        old.put_item(TableName="orders", Item={"customer": {"S": "c"}, "number": {"N": str(n)}, **EVERY_TYPE})
    profiles = ("--source-profile", "old", "--target-profile", "new")
    output = tenure("export", old.meta.endpoint_url, new.meta.endpoint_url, *profiles)
    assert output == "110 items copied, 0 not copied, 0 different\n"

    def view(client):
        table = client.describe_table(TableName="orders")["Table"]
        return (
            {name: value for name, value in table.items() if not name.startswith(("TableId", "Creation", "Latest"))},
            client.scan(TableName="orders")["Items"],
            client.list_tags_of_resource(ResourceArn=table["TableArn"])["Tags"],
            client.describe_time_to_live(TableName="orders")["TimeToLiveDescription"],
            client.list_tables()["TableNames"],
        )

    assert view(new) == view(old)


def test_copy_into_existing_table_keeps_its_data_and_rejects_invalid_items(clients):
    old, new = clients
    create_plain(old)
    create_plain(new, AttributeDefinitions=attributes(id="S", v="S"), GlobalSecondaryIndexes=[index("by-v", "v")])
    for id in ("same", "missing", "changed", "invalid"):
        old.put_item(TableName="plain", Item={"id": {"S": id}, "v": {"N" if id == "invalid" else "S": "1"}})
    for id, value in (("same", "1"), ("changed", "2")):
        new.put_item(TableName="plain", Item={"id": {"S": id}, "v": {"S": value}})
    for replace, copied, value in ((False, 2, "2"), (True, 3, "1")):
        report = copy(old, new, replace=replace)
        assert (report.copied, len(report.refused), report.different) == (copied, 4 - copied, [])
        assert new.get_item(TableName="plain", Key={"id": {"S": "changed"}})["Item"]["v"] == {"S": value}


def test_unprocessed_items_are_retried_and_lost_items_are_reported(clients):
    class Throttling(Endpoint):
        def call(self, operation, expected=(), **request):
            if operation != "batch_write_item":
                return super().call(operation, expected, **request)
            first, *rest = request["RequestItems"]["plain"]
            if first["PutRequest"]["Item"]["id"]["S"] != "lost":
                super().call(operation, RequestItems={"plain": [first]})
            return {"UnprocessedItems": {"plain": rest} if rest else {}}

    create_plain(clients[0])
    for id in ("a", "b", "lost"):
        clients[0].put_item(TableName="plain", Item={"id": {"S": id}})
    assert copy(*clients, kind=Throttling) == Report(3, different=["{'id': {'S': 'lost'}} in table plain"])


def test_target_table_with_a_different_primary_key_is_rejected(clients):
    create_plain(clients[0])
    create_plain(clients[1], AttributeDefinitions=attributes(id="N"))
    with pytest.raises(MigrationError, match="a different primary key"):
        copy(*clients)


@pytest.fixture
def standing_in(clients, monkeypatch):
    """Copy through proxies. `answer(operation)` returns a status and body, or None to forward the request."""
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.ExitStack() as stack:

        def endpoint(profile, answer, notes):
            behind = clients[profile == "new"].meta.endpoint_url

            class Relay(http.server.BaseHTTPRequestHandler):
                def do_POST(self):
                    request = self.rfile.read(int(self.headers["Content-Length"]))
                    status, body = answer(self.headers["X-Amz-Target"].partition(".")[2]) or self.passed_on(request)
                    self.send_response(status)
                    self.end_headers()
                    self.wfile.write(body)

                def passed_on(self, request):
                    try:
                        reply = direct.open(urllib.request.Request(behind, request, dict(self.headers)), timeout=HANG_S)
                    except urllib.error.HTTPError as error:
                        reply = error
                    with reply:
                        return reply.status, reply.read()

                def log_message(self, *_):
                    pass

            server = stack.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Relay))
            thread = threading.Thread(target=server.serve_forever, args=(0.01,))
            thread.start()
            stack.callback(thread.join)
            stack.callback(server.shutdown)
            return Endpoint(f"http://127.0.0.1:{server.server_port}", profile, notes)

        def copied(source=lambda _: None, target=lambda _: None, notes=None, **options):
            notes = Notes() if notes is None else notes
            ends = endpoint("old", source, notes), endpoint("new", target, notes)
            return copy_tables(*ends, [], notes, replace=False, check=True, **options)

        yield copied


def refusal(code):
    return 400, json.dumps({"__type": code, "message": "no"}).encode()


def lacking(*words):
    return lambda operation: refusal("UnknownOperationException") if any(one in operation for one in words) else None


def test_copy_retries_after_throttling(clients, standing_in):
    create_plain(clients[0])
    clients[0].put_item(TableName="plain", Item={"id": {"S": "a"}})
    refusals = {
        "Scan": ["ProvisionedThroughputExceededException"] * 2,
        "CreateTable": ["LimitExceededException"],
        "BatchGetItem": ["RequestLimitExceeded"],
        "BatchWriteItem": ["ThrottlingException"],
    }

    def throttle(operation):
        return refusal(refusals[operation].pop()) if refusals.get(operation) else None

    notes = Notes()
    assert standing_in(throttle, throttle, notes) == Report(1)
    assert not any(refusals.values())
    assert ["is throttling" in note for note in notes] == [True, True]


def test_persistent_throttling_suggests_raising_capacity(standing_in, monkeypatch):
    monkeypatch.setattr(tables, "THROTTLE_TIMEOUT_S", 0.1)
    with pytest.raises(MigrationError, match="raise the table's capacity"):
        standing_in(lambda _: refusal("ThrottlingException"))


def test_copy_tolerates_an_emulator_without_tags_or_ttl(clients, standing_in):
    create_plain(clients[0])
    clients[0].put_item(TableName="plain", Item={"id": {"S": "a"}})
    clients[0].update_time_to_live(TableName="plain", TimeToLiveSpecification={"Enabled": True, "AttributeName": "t"})
    assert standing_in(source=lacking("Tags", "TimeToLive")) == Report(1)
    assert list(standing_in(target=lacking("TimeToLive")).refused) == ["the time to live of table plain"]


def test_source_without_tables_fails_unless_allow_empty(clients, standing_in):
    with pytest.raises(MigrationError, match="no table in region eu-west-1"):
        standing_in()
    assert standing_in(allow_empty=True) == Report()
    create_plain(clients[0])
    assert standing_in() == Report()


def test_non_dynamodb_endpoint_gives_a_clear_error(standing_in):
    with pytest.raises(MigrationError, match="does not respond like DynamoDB"):
        standing_in(lambda _: (200, b"<html>Welcome</html>"))


def test_vector_index_is_reported_and_the_items_are_copied(clients, standing_in):
    create_plain(clients[0])
    clients[0].put_item(TableName="plain", Item={"id": {"S": "a"}})
    table = {
        "TableName": "plain",
        "TableArn": clients[0].describe_table(TableName="plain")["Table"]["TableArn"],
        "TableStatus": "ACTIVE",
        "KeySchema": key("id"),
        "AttributeDefinitions": attributes(id="S", topic="S"),
        "VectorIndexes": [{"IndexName": "similar", "SearchSchema": [{"AttributeName": "topic"}]}],
    }

    def described(operation):
        return (200, json.dumps({"Table": table}).encode()) if operation == "DescribeTable" else None

    report = standing_in(source=described)
    assert report.refused == {"the index similar of table plain": "tenure does not support vector indexes"}
    assert report.copied == 1
    assert standing_in(source=described, target=described).refused == {}  # the target has the index already
