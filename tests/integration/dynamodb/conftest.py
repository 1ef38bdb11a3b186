import boto3
import pytest
from tests.harness.dynamo import CREDENTIALS, THINGS
from tests.harness.memory_space import MemorySpace

from tenure.adapters.dynamodb import serve


@pytest.fixture
def server():
    """An in-memory server that verifies every request's signature."""
    with serve(MemorySpace(), "127.0.0.1:0", keys={"AKID": "secret"}) as running:
        yield running


@pytest.fixture
def resource(server):
    return boto3.resource("dynamodb", endpoint_url=server.url, **CREDENTIALS)


@pytest.fixture
def things(resource):
    table = resource.create_table(**THINGS)
    table.wait_until_exists()
    return table
