import pytest
from tests.harness.dynamo import Database


@pytest.fixture
def db():
    database = Database()
    yield database
    database.close()


@pytest.fixture
def table(db):
    """A database with one table, `things`, keyed by the string `p`."""
    db.table()
    return db
