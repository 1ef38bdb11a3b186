"""Tables use the group's replicated date, never the local wall clock."""

import time

import pytest
from tests.harness.dynamo import Database, values
from tests.harness.memory_space import MemorySpace

from tenure.adapters.dynamodb import deduplication
from tenure.adapters.dynamodb.maintenance import Maintenance

THEN = 1_900_000_000


class DatedSpace(MemorySpace):
    """A `MemorySpace` that expires keys by a settable group date."""

    now = float(THEN)
    expires = True

    def __init__(self, **more) -> None:
        super().__init__(**more)
        self.ends: dict[bytes, float] = {}

    def date_ms(self) -> int:
        return int(self.now * 1000)

    async def write(self, function):
        for key in [key for key, end in self.ends.items() if end <= self.now]:
            del self.ends[key]
            self.state.pop(key, None)

        def with_ttls(writer):
            put = writer.put

            def put_for(key, value, ttl_ms=0):
                put(key, value)
                if ttl_ms:
                    self.ends[key] = self.now + ttl_ms / 1000

            writer.put = put_for
            return function(writer)

        return await super().write(with_ttls)


@pytest.fixture
def dated(monkeypatch):
    """A database with the local clock set a year ahead."""
    ahead = time.time() + 365 * 24 * 3600
    monkeypatch.setattr(time, "time", lambda: ahead)
    database = Database(DatedSpace(hurried=True))
    database.table(StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    yield database
    database.close()


def test_item_ttl_uses_the_group_date(dated):
    dated("UpdateTimeToLive", TableName="things", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"})
    dated.put(p="a", ends=THEN + 10)
    maintenance = Maintenance(dated.space)
    dated.run(maintenance.round())
    assert dated.get(p="a") is not None
    dated.space.now += 11
    dated.run(maintenance.round())
    assert dated.get(p="a") is None


def test_stream_timestamps_and_retention_use_the_group_date(dated):
    assert dated("DescribeTable", TableName="things")["Table"]["CreationDateTime"] == THEN
    dated.put(p="a")
    arn = dated("ListStreams")["Streams"][0]["StreamArn"]
    assert "/stream/2030-03-17T" in arn
    (shard,) = dated("DescribeStream", StreamArn=arn)["StreamDescription"]["Shards"]
    asked = {"StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
    at = dated("GetShardIterator", **asked)["ShardIterator"]
    maintenance = Maintenance(dated.space)
    for hours, left in ((0, 1), (23, 1), (25, 0)):
        dated.space.now = THEN + hours * 3600
        dated.run(maintenance.round())
        records = dated("GetRecords", ShardIterator=at)["Records"]
        assert [one["dynamodb"]["ApproximateCreationDateTime"] for one in records] == [THEN] * left


def test_future_dated_stream_records_do_not_block_trimming(dated):
    dated.space.now = THEN + 1e9
    for number in range(10):
        dated.put(p="a", n=number)
    dated.space.now = THEN
    for number in range(10, 50):
        dated.put(p="a", n=number)
    maintenance = Maintenance(dated.space)
    dated.space.now += 25 * 3600
    for number in range(50, 53):
        dated.put(p="a", n=number)
    while dated.run(maintenance.round()):
        pass
    assert maintenance.streams.count == 3


def test_stored_responses_expire_by_the_group_date(dated, monkeypatch):
    request = {"TableName": "things", "Key": values({"p": "a"}), "UpdateExpression": "ADD n :one"}
    request |= {"ExpressionAttributeValues": {":one": {"N": "1"}}, "ReturnValues": "UPDATED_NEW"}
    first = dated("UpdateItem", b"id-1", **request)
    monkeypatch.setattr(time, "time", lambda: 0.0)  # another member's clock
    maintenance = Maintenance(dated.space)
    dated.run(maintenance.round())
    assert dated("UpdateItem", b"id-1", **request) == first
    dated.space.now += 3 * deduplication.INVOCATIONS.period_s
    dated.run(maintenance.round())
    assert not any(key.startswith(deduplication.INVOCATIONS.start) for key in dated.kept_keys())


@pytest.mark.parametrize("begun", [0, 1, 300, 599])
def test_client_request_token_expires_after_ten_minutes(dated, begun):
    dated.space.now = THEN // 600 * 600 + begun
    add = {"TableName": "things", "Key": values({"p": "a"}), "UpdateExpression": "ADD n :one"}
    items = [{"Update": {**add, "ExpressionAttributeValues": {":one": {"N": "1"}}}}]
    counts = []
    for seconds in (0, 1, 598, 2, 598, 2):
        dated.space.now += seconds
        dated("TransactWriteItems", TransactItems=items, ClientRequestToken="mine")
        counts.append(dated.get(p="a")["n"]["N"])
    assert counts == ["1", "1", "1", "2", "2", "3"]
