"""Tells the exception of a signal handler from that of the call which the signal interrupted."""

from __future__ import annotations

from itertools import pairwise
from traceback import walk_tb

__all__ = ["is_from_signal_handler"]


def is_from_signal_handler(error: BaseException) -> bool:
    """Whether a signal handler raised `error`, which then belongs to the program and must end the call.

    The class does not tell: an alarm's handler usually raises `TimeoutError`, as a socket does. But only a handler is
    called with its caller's frame as an argument.
    """
    for (interrupted, _), (called, _) in pairwise(walk_tb(error.__traceback__)):
        for value in called.f_locals.values():
            if value is interrupted or (type(value) is tuple and any(item is interrupted for item in value)):
                return True
    return False
