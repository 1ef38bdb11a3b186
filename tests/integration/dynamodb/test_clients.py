"""Real clients, unmodified, against the real server."""

from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import boto3
import pytest
from boto3.dynamodb.conditions import Attr, Key
from botocore.exceptions import ClientError
from pynamodb.attributes import ListAttribute, NumberAttribute, UnicodeAttribute, UTCDateTimeAttribute, VersionAttribute
from pynamodb.connection import Connection
from pynamodb.exceptions import PutError, TransactWriteError
from pynamodb.indexes import AllProjection, GlobalSecondaryIndex
from pynamodb.models import Model
from pynamodb.transactions import TransactGet, TransactWrite
from tests.harness.dynamo import CREDENTIALS, THINGS


def test_boto3_resource_can_write_query_and_update_items(things):
    with things.batch_writer() as batch:
        for number in range(60):
            batch.put_item(
                Item={
                    "p": f"x{number % 2}",
                    "s": Decimal(number) / 4,
                    "data": {"list": [1, "a", b"b", None, True]},
                    "set": {1, 2},
                }
            )
    item = things.get_item(Key={"p": "x0", "s": Decimal("0.5")}, ConsistentRead=True)["Item"]
    assert item["data"]["list"][0] == 1
    assert item["set"] == {1, 2}
    page = things.query(
        KeyConditionExpression=Key("p").eq("x1") & Key("s").between(1, 5),
        FilterExpression=Attr("data.list").contains("a") & ~Attr("s2").exists() & Attr("set").size().gt(1),
        ScanIndexForward=False,
    )
    assert [item["s"] for item in page["Items"]] == [Decimal(number) / 4 for number in range(19, 3, -2)]
    updated = things.update_item(
        Key={"p": "x0", "s": 0},
        UpdateExpression="SET #d.#l[0] = #d.#l[0] + :one",
        ExpressionAttributeNames={"#d": "data", "#l": "list"},
        ExpressionAttributeValues={":one": 1},
        ReturnValues="UPDATED_NEW",
    )
    assert updated["Attributes"] == {"data": {"list": [2]}}
    assert things.item_count == 60


def test_boto3_exceptions_and_paginators_work(things):
    client = things.meta.client
    with pytest.raises(client.exceptions.ResourceInUseException):
        client.create_table(**THINGS)
    things.put_item(Item={"p": "a", "s": 1})
    with pytest.raises(client.exceptions.ConditionalCheckFailedException) as caught:
        things.put_item(
            Item={"p": "a", "s": 1},
            ConditionExpression=Attr("p").not_exists(),
            ReturnValuesOnConditionCheckFailure="ALL_OLD",
        )
    assert caught.value.response["Item"] == {"p": {"S": "a"}, "s": {"N": "1"}}
    with pytest.raises(ClientError, match="reserved keyword: status"):
        things.scan(FilterExpression="status = :s", ExpressionAttributeValues={":s": 1})
    check = {"TableName": "things", "Key": {"p": "a", "s": 1}, "ConditionExpression": "attribute_not_exists(p)"}
    with pytest.raises(client.exceptions.TransactionCanceledException) as caught:
        client.transact_write_items(TransactItems=[{"ConditionCheck": check}])
    assert caught.value.response["CancellationReasons"][0]["Code"] == "ConditionalCheckFailed"
    for number in range(2, 30):
        things.put_item(Item={"p": "a", "s": number})
    pages = client.get_paginator("scan").paginate(TableName="things", PaginationConfig={"PageSize": 7})
    assert sum(page["Count"] for page in pages) == 29
    things.delete()
    things.wait_until_not_exists()


def test_boto3_can_read_stream_records(server, resource):
    resource.create_table(
        **THINGS, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
    ).put_item(Item={"p": "a", "s": 1})
    client = boto3.client("dynamodbstreams", endpoint_url=server.url, **CREDENTIALS)
    (stream,) = client.list_streams(TableName="things")["Streams"]
    (shard,) = client.describe_stream(StreamArn=stream["StreamArn"])["StreamDescription"]["Shards"]
    at = client.get_shard_iterator(
        StreamArn=stream["StreamArn"], ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON"
    )["ShardIterator"]
    (record,) = client.get_records(ShardIterator=at)["Records"]
    assert record["dynamodb"]["NewImage"] == {"p": {"S": "a"}, "s": {"N": "1"}}


def test_concurrent_boto3_increments_are_atomic(things):
    def increment(_):
        answer = things.meta.client.update_item(
            TableName="things",
            Key={"p": "n", "s": 0},
            UpdateExpression="ADD n :one",
            ExpressionAttributeValues={":one": 1},
            ReturnValues="UPDATED_NEW",
        )
        return answer["Attributes"]["n"]

    with ThreadPoolExecutor(10) as pool:
        assert sorted(pool.map(increment, range(40))) == list(range(1, 41))


def test_pynamodb_models_indexes_and_transactions_work(server):
    class ByTeam(GlobalSecondaryIndex):
        class Meta:
            index_name = "by-team"
            projection = AllProjection()

        team = UnicodeAttribute(hash_key=True)
        score = NumberAttribute(range_key=True)

    class Player(Model):
        class Meta:
            table_name = "players"
            host = server.url
            region = "us-east-1"
            aws_access_key_id = "AKID"
            aws_secret_access_key = "secret"
            billing_mode = "PAY_PER_REQUEST"

        name = UnicodeAttribute(hash_key=True)
        team = UnicodeAttribute()
        score = NumberAttribute(default=0)
        seen = UTCDateTimeAttribute(null=True)
        games = ListAttribute(default=list)
        version = VersionAttribute()
        by_team = ByTeam()

    Player.create_table(wait=True)
    for number in range(5):
        Player(f"p{number}", team="red" if number % 2 else "blue", score=number).save()
    player = Player.get("p1")
    player.update(actions=[Player.score.add(10), Player.games.set(Player.games.append(["chess"]))])
    assert (player.score, player.games, player.version) == (11, ["chess"], 2)
    assert [one.name for one in Player.by_team.query("red", Player.score > 3, scan_index_forward=False)] == ["p1"]
    stale = Player("p1", team="red")
    with pytest.raises(PutError, match="ConditionalCheckFailed"):
        stale.save()
    assert Player.count() == 5
    assert {one.name for one in Player.scan(Player.team.startswith("bl") & (Player.score >= 2))} == {"p2", "p4"}
    with Player.batch_write() as batch:
        batch.delete(Player.get("p0"))
    assert [one.name for one in Player.batch_get(["p0", "p1"])] == ["p1"]

    connection = Connection(region="us-east-1", host=server.url)
    connection.session.set_credentials("AKID", "secret")
    with TransactWrite(connection=connection) as transaction:
        transaction.save(Player("new", team="red"))
        transaction.update(Player.get("p2"), actions=[Player.score.set(99)])
    with TransactGet(connection=connection) as transaction:
        found = transaction.get(Player, "p2")
    assert found.get().score == 99
    with pytest.raises(TransactWriteError), TransactWrite(connection=connection) as transaction:
        transaction.condition_check(Player, "new", condition=Player.team == "blue")
    Player.delete_table()
