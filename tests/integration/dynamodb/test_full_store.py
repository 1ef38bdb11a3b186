"""DynamoDB requests against a store at its memory limit."""

import warnings

import pytest
from tests.harness.dynamo import Database, Refusal, values

import tenure
from tenure.adapters.dynamodb.maintenance import Maintenance
from tenure.adapters.space import StoreSpace
from tenure.config import Config

FULL = "LimitExceededException"


@pytest.fixture
def db(tmp_path):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        unsafe = Config(fsync="never", max_memory_bytes=4_000_000)
    with tenure.open(tmp_path / "store", config=unsafe) as store:
        database = Database(StoreSpace(store.coordinator))
        database.table()
        yield database
        database.close()


def fill(db) -> list[str]:
    """Put items until the store is full, and return their keys."""
    put = []
    for number in range(1000):
        key = f"{len(db.kept_keys())}-{number}"
        try:
            db.put(p=key, a="x" * 10_000)
        except Refusal as refusal:
            if refusal.name != FULL:
                raise
            return put
        put.append(key)
    raise AssertionError("there was always room")


def test_full_store_accepts_deletes_and_shrinking_updates(db):
    first, *others = fill(db)
    assert len(others) > 200
    change = {"TableName": "things", "Key": values({"p": first}), "UpdateExpression": "SET a = :a"}
    db("UpdateItem", b"less", **change, ExpressionAttributeValues=values({":a": "x" * 5000}))
    with pytest.raises(Refusal, match=FULL):
        db("UpdateItem", b"more", **change, ExpressionAttributeValues=values({":a": "x" * 20_000}))
    for key in others[:50]:
        db("DeleteItem", b"delete " + key.encode(), TableName="things", Key=values({"p": key}))
    assert 40 < len(fill(db)) < 60


def test_table_can_be_deleted_when_the_store_is_full(db):
    fill(db)
    db("DeleteTable", TableName="things")
    maintenance = Maintenance(db.space)
    while db.run(maintenance.round()):
        pass
    db.table()
    assert len(fill(db)) > 200


@pytest.mark.parametrize("trimmed", [True, False])
def test_maintenance_keeps_stream_records_from_filling_the_store(db, trimmed):
    db.table("busy", StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"})
    maintenance = Maintenance(db.space)
    for number in range(500):
        try:
            db.put("busy", p="a", n=number, a="x" * 10_000)
        except Refusal as refusal:
            if trimmed or refusal.name != FULL:
                raise
            return  # without maintenance, stream records fill the store
        if trimmed and number % 20 == 0:
            db.run(maintenance.round())
    assert trimmed
    assert maintenance.streams.size < 1_500_000
