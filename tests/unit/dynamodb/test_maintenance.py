"""Tests for background expiry and index backfill."""

from tenure.adapters.dynamodb import indexing
from tenure.adapters.dynamodb.maintenance import Maintenance


def test_large_items_expire_in_several_steps(db, monkeypatch):
    db.table(StreamSpecification={"StreamEnabled": True, "StreamViewType": "OLD_IMAGE"})
    for number in range(10):
        db.put(p=f"k{number}", a="x" * 1000, ends=1_800_000_000)
    db("UpdateTimeToLive", TableName="things", TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"})
    maintenance = Maintenance(db.space, clock=lambda: 1_800_000_001)
    left = []
    for most in (4500, 500, 500, 20_000):
        monkeypatch.setattr("tenure.adapters.dynamodb.maintenance.EXPIRY_BATCH_BYTES", most)
        db.run(maintenance.round())
        left.append(db("Scan", TableName="things")["Count"])
    assert left == [5, 4, 3, 0]


def test_an_index_with_long_keys_is_backfilled_in_several_steps(db, monkeypatch):
    monkeypatch.setattr(indexing, "BATCH_BYTES", 5000)
    db.table()
    for number in range(20):
        db.put(p=f"k{number}", g="x" * 1000)
    key = {"KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}}
    description = db(
        "UpdateTable",
        TableName="things",
        AttributeDefinitions=[{"AttributeName": "g", "AttributeType": "S"}],
        GlobalSecondaryIndexUpdates=[{"Create": {"IndexName": "late", **key}}],
    )["TableDescription"]
    assert description["GlobalSecondaryIndexes"][0]["IndexStatus"] == "CREATING"
    maintenance = Maintenance(db.space)
    while db.run(maintenance.round()):
        pass
    assert db("Scan", TableName="things", IndexName="late")["Count"] == 20


def test_failed_backfill_does_not_block_other_tables(db, monkeypatch):
    index = {"IndexName": "late", "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}]}
    for name in ("aside", "things"):
        db.table(name)
        for number in range(600):
            db.put(name, p=f"k{number}", g="one")
        db(
            "UpdateTable",
            TableName=name,
            AttributeDefinitions=[{"AttributeName": "g", "AttributeType": "S"}],
            GlobalSecondaryIndexUpdates=[{"Create": {**index, "Projection": {"ProjectionType": "ALL"}}}],
        )
    enter = indexing.index_batch

    def failing(writer, table, after):
        if table.name == "aside":
            raise OverflowError("an item that nobody thought of")
        return enter(writer, table, after)

    monkeypatch.setattr(indexing, "index_batch", failing)
    maintenance = Maintenance(db.space)
    while db.run(maintenance.round()):
        pass
    assert db("Scan", TableName="things", IndexName="late")["Count"] == 600
