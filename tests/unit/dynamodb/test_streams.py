"""Tests for DynamoDB Streams."""

import pytest
from tests.harness.dynamo import invalid, refused, values
from tests.harness.dynamo_streams import arn, iterator, records

from tenure.adapters.dynamodb.maintenance import Maintenance


@pytest.fixture
def streamed(db):
    db.table(StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"})
    return db


def test_stream_records_changes_in_order(streamed):
    streamed.put(p="a", n=1)
    streamed.put(p="a", n=1)  # changes nothing
    streamed.put(p="a", n=2)
    streamed("DeleteItem", TableName="things", Key={"p": {"S": "a"}})
    streamed("DeleteItem", TableName="things", Key={"p": {"S": "a"}})
    found = records(streamed)["Records"]
    assert [one["eventName"] for one in found] == ["INSERT", "MODIFY", "REMOVE"]
    changed = found[1]["dynamodb"]
    assert changed["Keys"] == {"p": {"S": "a"}}
    assert changed["OldImage"] == values({"p": "a", "n": 1})
    assert changed["NewImage"] == values({"p": "a", "n": 2})
    assert "OldImage" not in found[0]["dynamodb"]
    numbers = [one["dynamodb"]["SequenceNumber"] for one in found]
    assert sorted(set(numbers), key=int) == numbers
    assert len(numbers[0]) >= 21


def test_each_shard_iterator_type_starts_at_the_right_record(streamed):
    latest = iterator(streamed, "LATEST")
    for number in range(5):
        streamed.put(p="a", n=number)
    assert len(records(streamed, latest)["Records"]) == 5
    page = records(streamed, Limit=2)
    assert len(page["Records"]) == 2
    assert len(records(streamed, page["NextShardIterator"])["Records"]) == 3
    second = page["Records"][1]["dynamodb"]["SequenceNumber"]
    assert len(records(streamed, iterator(streamed, "AT_SEQUENCE_NUMBER", SequenceNumber=second))["Records"]) == 4
    assert len(records(streamed, iterator(streamed, "AFTER_SEQUENCE_NUMBER", SequenceNumber=second))["Records"]) == 3
    with invalid("Invalid ShardIterator"):
        records(streamed, "nonsense")
    with invalid():
        iterator(streamed, "LATEST", SequenceNumber=second)


def test_disabled_stream_has_no_next_iterator(streamed):
    streamed.put(p="a")
    streamed("UpdateTable", TableName="things", StreamSpecification={"StreamEnabled": False})
    streamed.put(p="b")
    page = records(streamed)
    assert len(page["Records"]) == 1
    assert "NextShardIterator" not in page
    assert streamed("ListStreams", TableName="things")["Streams"][0]["StreamArn"] == arn(streamed)


def test_expired_items_are_recorded_as_removed_by_the_service(streamed):
    streamed("UpdateTimeToLive", TableName="things", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"})
    streamed.put(p="a", ends=1_800_000_000)
    streamed.run(Maintenance(streamed.space, clock=lambda: 1_800_000_001).round())
    last = records(streamed)["Records"][-1]
    assert last["eventName"] == "REMOVE"
    assert last["userIdentity"] == {"Type": "Service", "PrincipalId": "dynamodb.amazonaws.com"}


def test_records_are_kept_for_a_day(streamed):
    import time

    streamed.put(p="a")
    streamed.run(Maintenance(streamed.space, clock=lambda: time.time() + 23 * 3600).round())
    assert len(records(streamed)["Records"]) == 1
    streamed.run(Maintenance(streamed.space, clock=lambda: time.time() + 25 * 3600).round())
    assert records(streamed)["Records"] == []


def test_describing_a_missing_stream_raises_resource_not_found(table):
    with refused("ResourceNotFoundException"):
        table("DescribeStream", StreamArn="arn:aws:dynamodb:us-east-1:000000000000:table/things/stream/2026")


def change(db, count, table="things"):
    """Update one item `count` times."""
    for _ in range(count):
        db(
            "UpdateItem",
            TableName=table,
            Key={"p": {"S": "a"}},
            UpdateExpression="ADD n :one SET a = :a",
            ExpressionAttributeValues={":one": {"N": "1"}, ":a": {"S": "x" * 200}},
        )


def finish(db, maintenance):
    """Run maintenance until no work is left."""
    while db.run(maintenance.round()):
        pass


def kept(db, **more):
    """Return the new value of `n` in each remaining record."""
    return [int(one["dynamodb"]["NewImage"]["n"]["N"]) for one in records(db, **more)["Records"]]


def test_oldest_records_are_trimmed_at_the_size_limit(streamed):
    maintenance = Maintenance(streamed.space, max_stream_bytes=20_000)
    beginning = iterator(streamed)
    change(streamed, 10)
    streamed.run(maintenance.round())
    assert kept(streamed) == list(range(1, 11))
    page = records(streamed, beginning, Limit=5)
    assert page["Records"][0]["eventName"] == "INSERT"
    fifth = page["Records"][4]["dynamodb"]["SequenceNumber"]
    change(streamed, 90)
    finish(streamed, maintenance)
    left = kept(streamed)
    assert left == list(range(101 - len(left), 101))
    assert maintenance.streams.count == len(left)
    assert 19_000 < maintenance.streams.size <= 20_000
    # TRIM_HORIZON moves to the oldest remaining record. Iterators at a trimmed record fail.
    assert kept(streamed, at=beginning) == left
    for late in (
        lambda: records(streamed, page["NextShardIterator"]),
        lambda: iterator(streamed, "AT_SEQUENCE_NUMBER", SequenceNumber=fifth),
        lambda: iterator(streamed, "AFTER_SEQUENCE_NUMBER", SequenceNumber=fifth),
    ):
        with refused("TrimmedDataAccessException", "past the oldest stream record"):
            late()
    (shard,) = streamed("DescribeStream", StreamArn=arn(streamed))["StreamDescription"]["Shards"]
    oldest = shard["SequenceNumberRange"]["StartingSequenceNumber"]
    assert kept(streamed, at=iterator(streamed, "AT_SEQUENCE_NUMBER", SequenceNumber=oldest)) == left


def test_iterator_from_an_empty_stream_detects_trimmed_records(streamed):
    maintenance = Maintenance(streamed.space, max_stream_bytes=1)
    at = records(streamed)["NextShardIterator"]
    assert records(streamed, at)["Records"] == []
    change(streamed, 1)
    streamed.run(maintenance.round())
    with refused("TrimmedDataAccessException"):
        records(streamed, at)
    after = records(streamed)["NextShardIterator"]
    change(streamed, 1)
    assert kept(streamed, at=after) == [2]


def test_trimming_a_busy_stream_spares_a_quiet_one(streamed):
    streamed.table("quiet", StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    maintenance = Maintenance(streamed.space, max_stream_bytes=30_000)
    change(streamed, 10, "quiet")
    change(streamed, 100)
    finish(streamed, maintenance)
    assert maintenance.streams.size <= 30_000
    quiet = streamed("DescribeTable", TableName="quiet")["Table"]["LatestStreamArn"]
    (shard,) = streamed("DescribeStream", StreamArn=quiet)["StreamDescription"]["Shards"]
    asked = {"StreamArn": quiet, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
    assert len(records(streamed, streamed("GetShardIterator", **asked)["ShardIterator"])["Records"]) == 10


def test_follower_counts_stream_records_but_does_not_trim(streamed, monkeypatch):
    maintenance = Maintenance(streamed.space, max_stream_bytes=1)
    monkeypatch.setattr(type(streamed.space), "leads", False)
    change(streamed, 5)
    streamed.run(maintenance.round())
    assert maintenance.streams.count == len(kept(streamed)) == 5
