"""The DynamoDB adapter rejects a store that has no member of its own."""

import pytest
from tests.harness.ports import free_port

import tenure
from tenure.adapters import dynamodb
from tenure.errors import InvalidArgument

STORES = {
    "shared": lambda folder: tenure.open(folder, shared=True, keeper=False),
    "memory": lambda _: tenure.open("memory://"),
    "connect": lambda _: tenure.connect(f"127.0.0.1:{free_port()}"),
}


@pytest.mark.parametrize("kind", STORES)
def test_store_without_its_own_member_is_rejected(tmp_path, kind):
    with STORES[kind](tmp_path) as store, pytest.raises(InvalidArgument, match="runs its own member"):
        dynamodb.serve(store, "127.0.0.1:0")
