"""Per-process state, which a forked child must create again instead of using its parent's copy.

A fork copies everything, at any instant: connections, the numbers of requests, locks that a thread of the parent holds,
pools whose threads are not there. This module detects a child, however it was forked.
"""

from __future__ import annotations

import os
import threading
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["PerProcess", "Process", "this_process"]

T = TypeVar("T")


class Process:
    """Identifies one process. Its parent and its children have different instances."""

    def __init__(self) -> None:
        self.making = threading.RLock()


process = Process()


def this_process() -> Process:
    """The process that this code runs in."""
    return process


def begin_anew() -> None:
    """Runs in a forked child before anything else does."""
    global process
    process = Process()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=begin_anew)


class PerProcess(Generic[T]):
    """A value that each process creates on first use. Any thread."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made: tuple[Process, T] | None = None

    def get(self) -> T:
        """Return this process's value."""
        made = self._made
        if made is None or made[0] is not process:
            with process.making:
                made = self._made
                if made is None or made[0] is not process:
                    self._made = made = (process, self._make())
        return made[1]
