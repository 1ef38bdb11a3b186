"""Tests the `StateLock` handoff from readers to the apply thread."""

import threading

import pytest
from tests.harness.threads import wait_until_asleep
from tests.harness.waiting import HANG_S

from tenure._core.state_lock import StateLock

HOUR_NS = 3600 * 10**9


@pytest.mark.system
def test_the_last_reader_wakes_the_writer():
    """The writer is asleep when the reader exits, and its timeout is too long to wake it."""
    slow_readers, drained = [], []
    lock = StateLock(object(), 0, slow_readers.append)
    writer = threading.Thread(target=lambda: drained.append(lock.drain(HOUR_NS)), daemon=True)

    def read(_):
        assert not lock.lock()
        writer.start()
        wait_until_asleep(writer.native_id)
        assert drained == []

    lock.try_call(read, 0)
    writer.join(HANG_S)
    assert (drained, slow_readers) == ([True], [])
