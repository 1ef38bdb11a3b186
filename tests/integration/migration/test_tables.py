"""DynamoDB tables move from one endpoint to another."""

import contextlib
import os

import boto3
import pytest

from memory_space import MemorySpace
from tenure.adapters.dynamodb import serve
from tenure.migration.report import MigrationError, Report
from tenure.migration.tables import Endpoint, copy_tables

from .servers import Notes, tenure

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
    endpoints = Endpoint(old.meta.endpoint_url, "old"), kind(new.meta.endpoint_url, "new")
    return copy_tables(*endpoints, ["plain"], Notes(), replace=replace, check=True)


def test_tables_move_with_their_definitions_and_items(clients):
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


def test_an_existing_table_keeps_its_items_and_refuses_invalid_ones(clients):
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


@pytest.mark.long
def test_unprocessed_items_are_sent_again_and_a_lost_one_is_reported(clients):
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


@pytest.mark.long
def test_a_table_with_another_key_is_refused(clients):
    create_plain(clients[0])
    create_plain(clients[1], AttributeDefinitions=attributes(id="N"))
    with pytest.raises(MigrationError, match="another primary key"):
        copy(*clients)
