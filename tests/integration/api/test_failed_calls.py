"""A failed write frees its value as soon as the program has handled the error, without the garbage collector."""

import asyncio
import contextlib
import gc
import tracemalloc

import pytest
from tests.harness.ports import free_addresses
from tests.harness.proxy import Proxy, port_of
from tests.harness.waiting import HANG_S

import tenure
from tenure.errors import TenureError

VALUE_BYTES = 2 << 20
CALLS = 8


def too_large(stack, folder):
    address = free_addresses([1])[1]
    stack.enter_context(tenure.open(folder, redis=address, config=tenure.Config(max_unit_bytes=1 << 20)))
    return tenure.connect(address), HANG_S


def full(stack, folder):
    address = free_addresses([1])[1]
    member = stack.enter_context(tenure.open(folder, redis=address, config=tenure.Config(max_memory_bytes=16 << 20)))
    with pytest.raises(tenure.errors.StoreFull):  # noqa: PT012
        for number in range(100):
            member.set(f"filler/{number}", bytes(1 << 20), timeout=HANG_S)
    return tenure.connect(address), HANG_S


def wrong_password(stack, folder):
    address = free_addresses([1])[1]
    stack.enter_context(tenure.open(folder, redis=address, redis_password="the right password"))
    return tenure.connect(address, password="a wrong password"), HANG_S


def unreachable(stack, folder):
    return tenure.connect(free_addresses([1])[1]), 0.1


def leaderless(stack, folder):
    *peers, address = free_addresses([1, 2, 3]).values()
    stack.enter_context(tenure.open(folder, cluster="c", members=dict(enumerate(peers, 1)), redis=address))
    return tenure.connect(address), 0.1


def silent(stack, folder):
    address = free_addresses([1])[1]
    stack.enter_context(tenure.open(folder, redis=address))
    proxy = stack.enter_context(Proxy(port_of(address)))
    proxy.replies.cut()
    return tenure.connect(f"127.0.0.1:{proxy.port}"), 0.1


def shared_too_large(stack, folder):
    return tenure.open(folder, shared=True, config=tenure.Config(max_unit_bytes=1 << 20)), HANG_S


def shared_leaderless(stack, folder):
    return tenure.open(folder, shared=True, cluster="c", members=free_addresses([1, 2])), 0.1


def postgresql_unreachable(stack, folder):
    pytest.importorskip("psycopg", exc_type=ImportError)
    return tenure.open(f"postgresql://app@{free_addresses([1])[1]}/app"), 0.1


def write(store, timeout_s):
    with contextlib.suppress(TenureError):
        store.set("upload", bytes(VALUE_BYTES), timeout=timeout_s)
        pytest.fail("the write succeeded")


async def write_async(store, timeout_s):
    with contextlib.suppress(TenureError):
        await store.aio.set("upload", bytes(VALUE_BYTES), timeout=timeout_s)
        pytest.fail("the write succeeded")


def commit(store, timeout_s):
    with contextlib.suppress(TenureError):
        value = bytes(VALUE_BYTES)
        store.run(lambda transaction: transaction.set("upload", value), timeout=timeout_s)
        pytest.fail("the commit succeeded")


async def commit_async(store, timeout_s):
    with contextlib.suppress(TenureError):
        value = bytes(VALUE_BYTES)
        await store.aio.run(lambda transaction: transaction.set("upload", value), timeout=timeout_s)
        pytest.fail("the commit succeeded")


@pytest.mark.parametrize(
    "situation",
    [
        too_large,
        full,
        wrong_password,
        unreachable,
        leaderless,
        silent,
        shared_too_large,
        shared_leaderless,
        postgresql_unreachable,
    ],
)
@pytest.mark.parametrize("call", [write, write_async, commit, commit_async])
def test_failed_write_does_not_keep_its_value(tmp_path, situation, call):
    with contextlib.ExitStack() as stack:
        store, timeout_s = situation(stack, tmp_path)
        stack.callback(store.close, graceful=False)
        runner = stack.enter_context(asyncio.Runner())
        stack.callback(gc.enable)
        gc.disable()
        stack.callback(tracemalloc.stop)
        tracemalloc.start()
        for _ in range(CALLS):
            if (coroutine := call(store, timeout_s)) is not None:
                runner.run(coroutine)
        # Buffers and idle threads may still refer to the last request or two.
        assert tracemalloc.get_traced_memory()[0] < CALLS * VALUE_BYTES * 3 // 4
