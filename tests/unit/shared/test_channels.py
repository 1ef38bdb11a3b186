"""The order in which an event loop's requests reach the holder of a shared member. The test plays the holder."""

import asyncio
import socket

import pytest
from tests.harness.waiting import HANG_S

from tenure._process.clock import now_s
from tenure._shared.channels import BATCH_BYTES, REQUEST_HEADER, AsyncChannel

FILLS_THE_SOCKET = 4 * BATCH_BYTES


async def received_tags(requests, cancelled):
    """Make the requests, and cancel some while they are queued. Returns the tags in the order of their arrival."""
    ours, theirs = socket.socketpair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
    channel = AsyncChannel(ours)
    reader, writer = await asyncio.open_connection(sock=theirs)
    calls = [
        asyncio.create_task(channel.ask(1, bytes(head), now_s() + HANG_S, lambda: False, bytes(body)))
        for head, body in requests
    ]
    await asyncio.sleep(0)
    for tag in cancelled:
        calls[tag - 1].cancel()
    tags = []
    for _ in range(len(calls) - len(cancelled)):
        size, _, tag = REQUEST_HEADER.unpack(await reader.readexactly(REQUEST_HEADER.size))
        assert await reader.readexactly(size) == bytes(sum(requests[tag - 1]))
        tags.append(tag)
    writer.close()
    await asyncio.wait(calls)
    return tags


@pytest.mark.parametrize(
    ("later", "cancelled", "tags"),
    [
        pytest.param([(10, 0)] * 3, [], [1, 2, 3, 4], id="small"),
        pytest.param([(BATCH_BYTES, 0), (10, BATCH_BYTES), (10, 0)], [], [1, 2, 3, 4], id="several batches"),
        pytest.param([(10, 0)] * 3, [3], [1, 2, 4], id="a cancelled one is never sent"),
    ],
)
def test_requests_that_wait_for_a_full_socket_keep_their_order(later, cancelled, tags):
    assert asyncio.run(received_tags([(FILLS_THE_SOCKET, 0), *later], cancelled)) == tags
