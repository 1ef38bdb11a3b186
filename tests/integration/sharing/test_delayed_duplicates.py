"""S19: when an attached process retries a request, the original and the retry have a single outcome."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import HANG_S

from tenure._shared.channels import REPLY_HEADER, AsyncChannel, Channel


def delete_in_a_thread(store, attachment, connection):
    attachment._idle.append(Channel(connection))
    return store.delete("k")


def delete_in_a_task(store, attachment, connection):
    async def delete():
        attachment._by_loop[id(asyncio.get_running_loop())] = AsyncChannel(connection)
        return await store.aio.delete("k")

    return asyncio.run(delete())


@pytest.mark.parametrize("delete", [delete_in_a_thread, delete_in_a_task])
def test_delayed_duplicate_of_a_no_op_delete_has_no_effect(holder, store, delete):
    """The test intercepts the first attempt, closes the connection, and delivers the request later."""
    attachment = store._backend.attachment(None)
    near, far = socket.socketpair()
    with near, ThreadPoolExecutor(1) as pool:
        with far:
            deleted = pool.submit(delete, store, attachment, near)
            first_copy = far.recv(1 << 16)
        assert deleted.result() == 0
    holder.do("store['k'] = b'new'")
    with attachment._connect() as connection:
        connection.settimeout(HANG_S)
        connection.sendall(first_copy)
        assert len(connection.recv(1 << 16)) >= REPLY_HEADER.size
    assert store.get("k") == b"new"
