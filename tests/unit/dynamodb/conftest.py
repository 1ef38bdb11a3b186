import pytest
from tests.harness.dynamo import Database


@pytest.fixture
def db():
    database = Database()
    yield database
    database.close()


@pytest.fixture
def table(db):
    """A database with the table things, whose key is the text p."""
    db.table()
    return db
