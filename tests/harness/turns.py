"""Takes a turn as a transaction would whose attempt then stalls."""

import contextlib
import time

from tests.harness.waiting import HANG_S, wait_until

from tenure._api.cross_group.turn_ranges import TURN_PREFIX, range_of_key
from tenure._api.turns import LONGEST_S, Reads, Turn

KEY = b"{t}/hot"


def held_turns(store):
    return store._backend.query([b"TENURE.HOLDERS", TURN_PREFIX, TURN_PREFIX + b"\xff" * 9], HANG_S)


def take_turn(store, length_s, *, is_exclusive=True):
    """Return a turn that covers `KEY`."""
    turn = Turn(store._backend, is_exclusive=is_exclusive)
    turn._length_s = length_s
    turn.record_conflict(store._backend, Reads(0, [range_of_key(KEY)]), KEY)
    while turn.proof is None:
        turn.take(None)
    return turn


@contextlib.contextmanager
def stalled_turn(store, *, is_exclusive=True):
    """Hold the longest turn. Yields a function that returns whether less than half of it has passed.

    No leader enforces a turn for longer, so a test that needs the turn must start over after a stall.
    """
    began, turn = time.monotonic(), take_turn(store, LONGEST_S, is_exclusive=is_exclusive)
    try:
        yield lambda: time.monotonic() < began + LONGEST_S / 2
    finally:
        turn.end()
    wait_until(lambda: not held_turns(store))
