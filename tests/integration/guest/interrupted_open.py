"""Interrupts `tenure.open`, and checks that it leaves no member, port or thread behind.

    python -m tests.integration.guest.interrupted_open WAY DIRECTORY POINTS

POINTS is the number of points to sample, or 0 for all; see `interruption_points.py`. The points at which a thread is
being started are always tried, since `open` spends much of its time there, and so are the last ones.
"""

import gc
import logging
import random
import sys
import threading

from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.guest.interruption_points import Disturbed, disturb, interrupt

import tenure

LAST_POINTS = 10


def main(way, directory, most):
    admin, redis = free_addresses([1, 2]).values()
    config = tenure.Config(call_timeout_s=HANG_S, stall_limit_s=HANG_S)
    arguments, opened = {"admin": admin, "redis": redis, "config": config}, []

    def call(nested):
        opened.append(tenure.open(directory, shared=way == "shared", **arguments))

    def close_and_reopen():
        while opened:
            opened.pop().close()
        tenure.open(directory, **arguments).close()
        wait_until(lambda: threading.active_count() == 1, "the threads have ended")

    logging.disable()
    sys.unraisablehook = lambda raised: isinstance(raised.exc_value, Disturbed) or sys.__unraisablehook__(raised)
    for _ in range(2):  # the first call also imports modules
        points = disturb(call, None, None)
        close_and_reopen()
    gc.freeze()
    # The standard library's `Condition` can be left locked by an interruption.
    points = [point for point in points if not point[0].startswith("Condition.")]
    chosen = {*random.Random(1).sample(points, int(most) or len(points)), *points[-LAST_POINTS:]}
    for point in points:
        if point in chosen or point[0].startswith(("CheckedThread.", "Startup.")):
            print(point, flush=True)
            disturb(call, point, interrupt)
            close_and_reopen()


if __name__ == "__main__":
    main(*sys.argv[1:])
