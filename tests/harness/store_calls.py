"""Store calls that tests repeat: until one fails as expected, or from several threads during a fault."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import wait_until

RENEWED_TTL_S = 8  # long enough to survive a five-second stall, short enough to wait out


def fails_with(error, call, *, unless_late, match=None):
    """Expect a call with a short timeout to raise `error`. Retry if a stall makes it raise `unless_late`."""

    def has_failed():
        with pytest.raises(error, match=match):
            call()
        return True

    wait_until(has_failed, f"the call raises {error.__name__}", ignoring=unless_late)


@contextlib.contextmanager
def counting(store, threads):
    """Increment the key "n" from several threads during the block, and check that each increment counts once.

    Yields a function that waits for a number of further increments.
    """
    numbers, over = [], threading.Event()

    def count():
        while not over.is_set():
            numbers.append(store.increment("n"))

    def wait_for(more):
        goal = len(numbers) + more
        wait_until(lambda: len(numbers) >= goal or any(one.done() for one in counters))

    with ThreadPoolExecutor(threads) as pool:
        counters = [pool.submit(count) for _ in range(threads)]
        try:
            yield wait_for
        finally:
            over.set()
    assert [one.exception() for one in counters] == [None] * threads
    assert sorted(numbers) == list(range(1, len(numbers) + 1))
    assert store["n"] == b"%d" % len(numbers)
