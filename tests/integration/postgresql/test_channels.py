"""A channel from an attached process to the holder of a shared PostgreSQL store."""

import asyncio
import socket
from types import SimpleNamespace

from tests.harness.waiting import HANG_S

from tenure._shared.postgresql.channel_server import OK, REPLY_HEADER, Client


def test_holder_stops_waiting_for_a_writable_socket_once_a_large_reply_is_sent():
    """Otherwise its event loop would spin."""

    async def main():
        loop, (ours, theirs) = asyncio.get_running_loop(), socket.socketpair()
        number, answer, received = theirs.detach(), bytes(4 << 20), b""
        client = Client(SimpleNamespace(index=0), number, set(), None)
        with ours:
            ours.setblocking(False)
            client.reply(1, OK, answer)
            while len(received) < REPLY_HEADER.size + len(answer):
                received += await loop.sock_recv(ours, 1 << 20)
            was_waiting = loop.remove_writer(number)
            client.close()
        assert (received[REPLY_HEADER.size :], was_waiting) == (answer, False)

    asyncio.run(asyncio.wait_for(main(), HANG_S))
