"""The DynamoDB unit tests again, over the replicated store instead of the in-memory space."""

import pytest
from tests.integration.cli.processes import wait_until
from tests.unit.dynamodb.test_batches import *  # noqa: F403
from tests.unit.dynamodb.test_indexes import *  # noqa: F403
from tests.unit.dynamodb.test_queries import *  # noqa: F403
from tests.unit.dynamodb.test_streams import *  # noqa: F403
from tests.unit.dynamodb.test_tables import *  # noqa: F403
from tests.unit.dynamodb.test_updates import *  # noqa: F403

import tenure
from dynamo import Database
from tenure.adapters.dynamodb import deduplication
from tenure.adapters.space import StoreSpace
from tenure.config import Config


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with pytest.warns(UserWarning, match="power cut"):
        unsafe = Config(fsync="never")
    with tenure.open(tmp_path_factory.mktemp("store"), config=unsafe) as opened:
        yield opened


@pytest.fixture
def db(store):
    database = Database(StoreSpace(store.coordinator))
    yield database
    database.run(database.space.write(clear))
    database.close()


@pytest.fixture
def table(db):
    db.table()
    return db


def test_the_store_forgets_a_token_by_itself(table, monkeypatch):
    monkeypatch.setattr(deduplication, "TOKENS", deduplication.TOKENS._replace(period_s=1))  # instead of ten minutes
    put = {"Put": {"TableName": "things", "Item": {"p": {"S": "a"}}}}
    table("TransactWriteItems", TransactItems=[put], ClientRequestToken="mine")
    wait_until(
        lambda: not any(key.startswith(deduplication.TOKENS.start) for key in table.kept_keys()), "a token that ends"
    )
    assert table.get(p="a")


def clear(writer):
    for key, _ in list(writer.items(b"\x01")):  # below are the store's own
        writer.delete(key)
