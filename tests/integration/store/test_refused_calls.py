"""The only calls that do not work on every kind of store: those that need a copy of it in this process."""

import asyncio

import pytest
from tests.integration.store.ways import CONNECTED, WAYS

from tenure.errors import InvalidArgument


async def take_snapshot(store):
    await store.aio.snapshot()


async def open_transaction(store):
    async with store.aio.transaction() as transaction:
        transaction["key"] = b""


async def run_async_function(store):
    async def write(transaction):
        transaction["key"] = b""

    await store.aio.run(write)


@pytest.fixture(scope="module", params=CONNECTED)
def way(request):
    return WAYS[request.param]


@pytest.mark.parametrize(
    ("call", "remedy"),
    [(take_snapshot, "use `run`"), (open_transaction, "use `run`"), (run_async_function, "without `async`")],
)
def test_asyncio_call_whose_reads_would_block_the_loop_is_refused_with_its_remedy(plain, call, remedy):
    with pytest.raises(InvalidArgument, match=remedy):
        asyncio.run(call(plain))
    assert "key" not in plain


def test_state_hash_is_refused(plain):
    with pytest.raises(InvalidArgument, match="needs a member in this process"):
        _ = plain.state_hash
