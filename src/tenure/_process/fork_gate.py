"""Keeps `os.fork` out of the sections in which tenure's threads may hold a lock of Python's or of the application's.

A child inherits such a lock without the thread that would release it. So it hangs when it imports the same module, or
prints to the same stream. Sections run side by side. A fork waits for those under way, and new ones wait for the fork.

Every wait ends by itself, since a section may hang or need the forking thread. For the same reason, an entry does no
lasting harm if a signal handler's exception or a fork without hooks leaves it behind. Any thread.
"""

from __future__ import annotations

import contextlib
import logging  # its fork hook takes a lock that sections need, and hooks that are registered later run earlier
import os
from typing import TYPE_CHECKING

from tenure._process.clock import now_s
from tenure._process.greenlets import unpatched

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["delaying_forks", "get_logger"]

# A section that is older than this delays no fork. It is short, because Python drops the exception of a signal handler
# that runs in a fork hook, and because a section may need a lock that another hook has taken.
SECTION_S = 0.1
POLL_S = 0.0005

sleep = unpatched("time", "sleep")
thread_id = unpatched("_thread", "get_ident")

# By OS thread: until when the other side waits. Each side adds its entry before it looks, so one always sees the other.
sections: dict[int, float] = {}
forks: dict[int, float] = {}


@contextlib.contextmanager
def delaying_forks() -> Iterator[None]:
    """Run a block as a section: an `os.fork` in another thread comes before or after it."""
    thread = thread_id()
    if sections.get(thread, 0) > now_s():  # a fork may be waiting for the outer section
        sections[thread] = now_s() + SECTION_S
        yield
        return
    try:
        sections[thread] = latest = now_s() + SECTION_S
        while has_others(forks) and now_s() < latest + SECTION_S:  # forks of several threads may overlap without end
            sections.pop(thread, None)
            sleep(POLL_S)
            sections[thread] = now_s() + SECTION_S
        yield
    finally:
        sections.pop(thread, None)


def get_logger(name: str) -> logging.Logger:
    """Return the logger of this name, and have its handlers run as a section."""
    logger = logging.getLogger(name)

    def handle(record: logging.LogRecord) -> None:
        with delaying_forks():
            type(logger).handle(logger, record)

    vars(logger).setdefault("handle", handle)  # no subclass, since the application may have made the logger already
    return logger


def has_others(entries: dict[int, float]) -> bool:
    return any(thread != thread_id() and until > now_s() for thread, until in entries.copy().items())


def before_fork() -> None:
    deadline = now_s() + SECTION_S
    forks[thread_id()] = deadline + SECTION_S  # the other hooks and the fork itself take time, too
    while has_others(sections) and now_s() < deadline:
        sleep(POLL_S)


def after_fork_in_parent() -> None:
    forks.pop(thread_id(), None)


def after_fork_in_child() -> None:
    forks.clear()
    sections.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=before_fork, after_in_parent=after_fork_in_parent, after_in_child=after_fork_in_child)
