"""A worker's async calls share one timer, but each times out at its own deadline.

The tests act as an unresponsive member, and control the clock.
"""

import asyncio
import contextlib
import itertools
import math
import socket
from functools import partial
from unittest import mock

import pytest
import uvloop
from tests.harness.frozen_time import frozen_time
from tests.harness.waiting import HANG_S

from tenure._host.attached.local_front import FENCE, GIVE_UP
from tenure._shared import channels
from tenure._shared.channels import (
    GRACE_S,
    LOST_REPLY,
    READ_CHUNK_BYTES,
    REPLY_HEADER,
    REQUEST_HEADER,
    AsyncChannel,
    Channel,
    CommonChannel,
)


class Holder:
    """The member's end of a channel."""

    def __init__(self, loop, near, far):
        async def connect():
            return AsyncChannel(near)

        far.setblocking(False)
        self.loop, self.socket, self.now_s = loop, far, 0.0
        self.channel = self.run(connect())

    def run(self, awaitable):
        return self.loop.run_until_complete(asyncio.wait_for(awaitable, HANG_S))

    def next_request(self):
        """Return the next request's kind and tag."""
        return REQUEST_HEADER.unpack(self.run(self.loop.sock_recv(self.socket, REQUEST_HEADER.size)))[1:]

    def take_call(self, deadline, is_closed=lambda: False):
        task = self.loop.create_task(self.channel.ask(FENCE, b"", deadline, is_closed))
        assert self.next_request()[0] == FENCE
        return task

    def search_at(self, now_s):
        """Run only the timer callback, as if in the middle of a long event loop iteration."""
        self.now_s = now_s
        self.channel._check(self.channel._next_scan_number)

    def answer(self, tag, task):
        self.socket.send(REPLY_HEADER.pack(0, 0, tag, 7, 1))
        assert self.run(task) == (0, 7, 1, b"")


@pytest.fixture(params=[asyncio, uvloop], ids=["asyncio", "uvloop"])
def holder(request, monkeypatch):
    near, far = socket.socketpair()
    with near, far, contextlib.closing(request.param.new_event_loop()) as loop:
        holder = Holder(loop, near, far)
        monkeypatch.setattr(channels, "now_s", lambda: holder.now_s)
        yield holder


def test_calls_that_finish_in_time_reuse_the_timer(holder, monkeypatch):
    monkeypatch.setattr(channels, "MAX_WAIT_STEP_S", 10 * HANG_S)
    holder.answer(1, holder.take_call(math.inf))
    holder.channel._loop = watched = mock.Mock(wraps=holder.loop)
    for tag in range(2, 20):
        holder.answer(tag, holder.take_call(math.inf))
    assert (watched.call_at.call_count, watched.call_later.call_count) == (0, 0)


def test_earlier_deadline_reschedules_the_timer_and_times_out_only_its_call(holder, monkeypatch):
    monkeypatch.setattr(channels, "MAX_WAIT_STEP_S", 10 * HANG_S)
    patient, hasty = holder.take_call(math.inf), holder.take_call(0.01)
    holder.now_s = 0.01
    assert holder.next_request() == (GIVE_UP, 2)
    holder.now_s += GRACE_S
    assert holder.run(hasty) == LOST_REPLY
    holder.answer(1, patient)


def test_call_cancelled_by_close_accepts_a_reply_within_the_grace_period(holder):
    other, closed = holder.take_call(math.inf), holder.take_call(math.inf, is_closed=lambda: True)
    assert holder.next_request() == (GIVE_UP, 2)
    holder.answer(2, closed)
    holder.answer(1, other)


def test_timer_sends_cancellation_without_waiting_for_the_next_loop_iteration(holder):
    late, other = holder.take_call(1.0), holder.take_call(math.inf)
    holder.search_at(1.0)
    assert holder.socket.recv(REQUEST_HEADER.size) == REQUEST_HEADER.pack(0, GIVE_UP, 1)
    holder.answer(1, late)
    holder.answer(2, other)


@pytest.mark.parametrize("bytes_ahead", [0, 2 * READ_CHUNK_BYTES])
def test_buffered_replies_are_read_before_the_grace_period_expires(holder, bytes_ahead):
    late, other = holder.take_call(1.0), holder.take_call(math.inf)
    holder.search_at(1.0)
    holder.socket.sendall(
        REPLY_HEADER.pack(bytes_ahead, 0, 2, 7, 1) + bytes(bytes_ahead) + REPLY_HEADER.pack(0, 0, 1, 7, 1)
    )
    holder.search_at(2.0)
    assert holder.run(late) == (0, 7, 1, b"")
    assert holder.run(other) == (0, 7, 1, bytes(bytes_ahead))


def test_slow_deadline_scan_does_not_use_up_the_grace_period(holder):
    def stall():
        holder.now_s = 2.0 if holder.now_s else 0.0
        return False

    late, other = holder.take_call(1.0), holder.take_call(math.inf, is_closed=stall)
    holder.search_at(1.0)
    holder.search_at(2.0)
    holder.answer(1, late)
    holder.answer(2, other)


def test_thread_stalled_past_its_grace_period_still_receives_the_reply(monkeypatch):
    def now_s():
        with contextlib.suppress(BlockingIOError):
            received.append(far.recv(REQUEST_HEADER.size, socket.MSG_DONTWAIT))
            if received[-1] == REQUEST_HEADER.pack(0, GIVE_UP, 1):
                far.send(REPLY_HEADER.pack(0, 0, 1, 7, 1))
        return len(received)  # a second passes after each request

    received = []
    monkeypatch.setattr(channels, "now_s", now_s)
    near, far = socket.socketpair()
    with near, far:
        assert Channel(near).ask(FENCE, b"", 0.01, lambda: False) == (0, 7, 1, b"")


@pytest.mark.parametrize("answers", [True, False])
def test_multiplexed_channel_flushes_and_reads_before_the_grace_period_expires(monkeypatch, answers):
    """With a grace period of zero, the I/O thread is always late."""

    class AnsweredChannel(CommonChannel):
        def _write(self, output):
            super()._write(output)
            with contextlib.suppress(BlockingIOError):
                if (
                    far.recv(READ_CHUNK_BYTES, socket.MSG_DONTWAIT).endswith(REQUEST_HEADER.pack(0, GIVE_UP, 1))
                    and answers
                ):
                    far.sendall(REPLY_HEADER.pack(len(answer), 0, 1, 7, 1) + answer)

    monkeypatch.setattr(channels, "MAX_WAIT_STEP_S", 0)
    monkeypatch.setattr(channels, "GRACE_S", 0)
    monkeypatch.setattr(channels, "IO_THREAD_GRACE_S", 3600)
    answer = bytes(2 * READ_CHUNK_BYTES)
    near, far = socket.socketpair()
    with far:
        reply = AnsweredChannel(near).ask(FENCE, b"", math.inf, lambda: True)
    assert reply == ((0, 7, 1, answer) if answers else LOST_REPLY)


def test_slow_deadline_scans_do_not_accumulate_timers(holder):
    """With thousands of calls, a scan takes longer than the interval between scans."""
    timers = []
    holder.channel._loop = loop = mock.Mock(wraps=holder.loop)
    loop.time = itertools.count().__next__
    loop.call_at = lambda when, *callback: timers.append(partial(*callback))
    call = holder.take_call(math.inf, is_closed := mock.Mock(return_value=False))
    for _ in range(5):
        for _ in range(len(timers)):
            timers.pop(0)()
    holder.answer(1, call)
    assert (is_closed.call_count, len(timers)) == (5, 2)


def test_call_times_out_after_keyboard_interrupt_in_the_timer_callback(holder, monkeypatch):
    check, interruptions = holder.channel._check, []

    def interrupted_check(search):
        if search == holder.channel._next_scan_number and interruptions:
            raise interruptions.pop()
        check(search)

    monkeypatch.setattr(holder.channel, "_check", interrupted_check)
    call = holder.take_call(0.1)
    interruptions.append(KeyboardInterrupt)
    with pytest.raises(KeyboardInterrupt):
        holder.loop.run_forever()
    holder.now_s = 0.1
    assert holder.next_request() == (GIVE_UP, 1)
    holder.now_s += GRACE_S
    assert holder.run(call) == LOST_REPLY


def test_call_does_not_reuse_a_timer_set_under_frozen_time(holder):
    with frozen_time():
        holder.answer(1, holder.take_call(1.0))
    call = holder.take_call(1.0)
    holder.now_s = 1.0
    assert holder.next_request() == (GIVE_UP, 2)
    holder.answer(2, call)
