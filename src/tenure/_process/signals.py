"""Helpers that recognise exceptions raised by signal handlers, and keep such exceptions from leaving locks held."""

from itertools import pairwise
from traceback import walk_tb
lazy import threading
lazy from collections.abc import Callable


def is_from_signal_handler(error: BaseException) -> bool:
    """Whether a signal handler raised `error`, in which case it must propagate to the program.

    The exception's class does not help, since alarm handlers and sockets both raise `TimeoutError`. Instead, search the
    traceback for a function that received its caller's frame as an argument, which only signal handlers do.
    """
    for (interrupted, _), (called, _) in pairwise(walk_tb(error.__traceback__)):
        for value in called.f_locals.values():
            if value is interrupted or (type(value) is tuple and any(item is interrupted for item in value)):
                return True
    return False


def under_lock[T](lock: threading.RLock, function: Callable[..., T], *arguments: object) -> T:
    """Call `function` while holding `lock`.

    A `with` statement is not safe here: Python may run a signal handler between `__enter__` and the block.
    """
    try:
        lock.acquire()
        return function(*arguments)
    finally:
        try:
            lock.release()
        except RuntimeError:  # `acquire` was interrupted
            pass
