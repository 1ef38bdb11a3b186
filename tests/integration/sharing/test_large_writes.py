"""A worker sends a large write as a head and a body. The holder must see one request."""

import asyncio
import random
import socket

import pytest
from tests.harness.waiting import HANG_S

from tenure._host.attached.local_front import CALL, FENCE, GIVE_UP
from tenure._process.clock import now_s
from tenure._shared import attachment, channels
from tenure._shared.channels import LOST_REPLY, NOT_SENT, REQUEST_HEADER, AsyncChannel, Channel
from tenure.errors import TooLarge

LARGE = random.Random(1).randbytes(3_000_000)


@pytest.fixture(params=["own channel", "common channel", "asyncio"])
def write(request, store, monkeypatch):
    if request.param == "common channel":
        monkeypatch.setattr(attachment, "MAX_CHANNELS", 0)
        store._backend.attachment(None)._idle.clear()
    if request.param == "asyncio":
        return lambda name, *arguments: asyncio.run(getattr(store.aio, name)(*arguments))
    return lambda name, *arguments: getattr(store, name)(*arguments)


def test_write_whose_reply_is_lost_takes_effect_once(store, write, monkeypatch):
    losses = [LOST_REPLY]
    ask, ask_async = attachment.Attachment.ask, attachment.Attachment.ask_async

    def lose_first(reply):
        return losses.pop() if losses else reply

    async def ask_async_and_lose(*arguments):
        return lose_first(await ask_async(*arguments))

    monkeypatch.setattr(attachment.Attachment, "ask", lambda *arguments: lose_first(ask(*arguments)))
    monkeypatch.setattr(attachment.Attachment, "ask_async", ask_async_and_lose)
    assert write("append", "k", LARGE) == len(LARGE)
    assert (store["k"], losses) == (LARGE, [])


def test_oversized_write_reports_its_whole_size(store, write):
    size = store._backend._link.handshake["max_frame_bytes"]
    with pytest.raises(TooLarge) as caught:
        write("set", "k", bytes(size))
    assert caught.value.size_bytes > size


def test_write_that_times_out_within_its_body_was_not_sent(monkeypatch):
    readings = iter([0, 0, 0])  # at the start, before the head, and before the body's first part
    monkeypatch.setattr(channels, "now_s", lambda: next(readings, 2))
    near, far = socket.socketpair()
    with near, far:
        channel = Channel(near)
        assert channel.ask(CALL, b"head", 1, bool, LARGE) == NOT_SENT
        assert channel.broken
        assert far.recv(REQUEST_HEADER.size + 5).endswith(b"head" + LARGE[:1])


class ShortWrites(socket.socket):
    """A socket that still has free space after a short write, as if its reader had just caught up."""

    def send(self, data, flags):
        return super().send(data[:20_000], flags)


def test_frames_stay_whole_and_in_order_when_a_write_is_cancelled_halfway():
    expected = b"".join(
        [
            REQUEST_HEADER.pack(4 + len(LARGE), CALL, 1) + b"head" + LARGE,
            REQUEST_HEADER.pack(0, GIVE_UP, 1),
            REQUEST_HEADER.pack(0, FENCE, 2),
            REQUEST_HEADER.pack(3 + len(LARGE), CALL, 3) + b"two" + LARGE,
        ]
    )

    async def receive_all(near, far):
        channel, received = AsyncChannel(near), bytearray()
        calls = [
            asyncio.create_task(channel.ask(kind, head, now_s() + HANG_S, bool, body))
            for kind, head, body in [(CALL, b"head", LARGE), (FENCE, b"", b""), (CALL, b"two", LARGE)]
        ]
        await asyncio.sleep(0)
        calls[0].cancel()
        far.setblocking(False)
        async with asyncio.timeout(HANG_S):
            while len(received) < len(expected):
                received += await asyncio.get_running_loop().sock_recv(far, 1 << 16)
        return received

    near, far = socket.socketpair()
    with ShortWrites(fileno=near.detach()) as slow, far:
        assert asyncio.run(receive_all(slow, far)) == expected


@pytest.mark.parametrize("body", [b"", LARGE], ids=["small", "large"])
def test_requests_behind_a_full_socket_are_dropped_when_their_calls_give_up(body):
    first, last = REQUEST_HEADER.pack(len(LARGE), CALL, 1) + LARGE, REQUEST_HEADER.pack(4, CALL, 4) + b"last"

    async def receive_all(near, far):
        channel, received = AsyncChannel(near), bytearray()
        calls = [
            asyncio.create_task(channel.ask(CALL, head, now_s() + HANG_S, is_closed, own_body))
            for head, is_closed, own_body in [
                (b"", bool, LARGE),
                (b"cancelled", bool, body),
                (b"closed", lambda: True, body),
                (b"last", bool, b""),
            ]
        ]
        await asyncio.sleep(0)
        calls[1].cancel()
        assert await calls[2] == NOT_SENT
        far.setblocking(False)
        async with asyncio.timeout(HANG_S):
            while len(received) < len(first + last):
                received += await asyncio.get_running_loop().sock_recv(far, 1 << 16)
        return received

    near, far = socket.socketpair()
    with near, far:
        assert asyncio.run(receive_all(near, far)) == first + last


class Valve(socket.socket):
    """Accepts nothing until it is opened, and then everything."""

    def __init__(self, fileno):
        super().__init__(fileno=fileno)
        self.is_open, self.accepted = False, bytearray()

    def send(self, data, flags=0):
        if not self.is_open:
            raise BlockingIOError
        self.accepted += data
        return len(data)


async def sent_in_one_iteration(valve):
    """Open the valve, and return what the first loop iteration that sends anything has sent."""
    valve.is_open = True
    while not valve.accepted:  # noqa: ASYNC110 - looks once in each iteration
        await asyncio.sleep(0)
    return bytes(valve.accepted)


@pytest.fixture
def valve():
    near, far = socket.socketpair()
    with Valve(near.detach()) as valve, far:
        yield valve


@pytest.mark.parametrize(("head", "body"), [(bytes(100_000), b""), (b"", LARGE)], ids=["small", "large"])
def test_queued_requests_fill_the_socket_in_one_loop_iteration(valve, head, body):
    async def send_all():
        channel, calls = AsyncChannel(valve), []
        for _ in range(10):
            calls.append(asyncio.create_task(channel.ask(CALL, head, now_s() + HANG_S, bool, body)))
            await asyncio.sleep(0)
        return await sent_in_one_iteration(valve)

    frames = (REQUEST_HEADER.pack(len(head + body), CALL, tag) + head + body for tag in range(1, 11))
    assert asyncio.run(send_all()) == b"".join(frames)


@pytest.mark.parametrize(("head", "body"), [(bytes(200_000), b""), (b"", LARGE)], ids=["small", "large"])
def test_most_of_a_burst_is_never_sent_if_the_holder_has_stopped_reading(valve, monkeypatch, head, body):
    monkeypatch.setattr(channels, "GRACE_S", 0)

    async def burst():
        channel = AsyncChannel(valve)
        waiting = asyncio.create_task(channel.ask(CALL, b"", now_s() + HANG_S, lambda: True))
        valve.is_open = True
        await asyncio.sleep(0)  # with this call pending, the burst is written only in the next iteration
        valve.is_open = False
        replies = await asyncio.gather(
            *(channel.ask(CALL, head, now_s() + HANG_S, lambda: True, body) for _ in range(50))
        )
        await waiting
        return replies

    assert asyncio.run(burst()).count(NOT_SENT) >= 48


def test_queued_request_of_an_interrupted_call_is_never_sent(valve):
    async def interrupt_the_second_call():
        channel = AsyncChannel(valve)
        first = asyncio.create_task(channel.ask(CALL, b"first", now_s() + HANG_S, bool))
        await asyncio.sleep(0)
        second = channel.ask(CALL, b"second", now_s() + HANG_S, bool)
        second.send(None)
        with pytest.raises(KeyboardInterrupt):
            second.throw(KeyboardInterrupt())
        sent = await sent_in_one_iteration(valve)
        first.cancel()
        return sent

    assert asyncio.run(interrupt_the_second_call()) == REQUEST_HEADER.pack(5, CALL, 1) + b"first"
