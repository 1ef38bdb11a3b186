"""Delays `os.fork` during critical sections in which tenure's threads may hold an interpreter or application lock.

A child would inherit such a lock without the thread that holds it, and could hang on a later import or print. Critical
sections may overlap. A fork waits for the sections in progress, and new sections wait for the fork.

Every wait has a timeout, since a section may hang or depend on the forking thread. The timeout also covers sections
that never unregister because a signal handler raised or a fork bypassed Python's hooks. Thread-safe.
"""

import contextlib
import logging  # imported first so that our fork hook runs before logging's, which takes a lock that sections need
import os
lazy from collections.abc import Iterator

from tenure._process.clock import now_s
from tenure._process.greenlets import unpatched

# The maximum time for which a critical section can delay a fork. Kept short because Python drops exceptions from signal
# handlers during a fork hook, and because a section may need a lock that another hook has taken.
MAX_FORK_DELAY_S = 0.1
POLL_INTERVAL_S = 0.0005

sleep = unpatched("time", "sleep")
thread_id = unpatched("_thread", "get_ident")

# Critical sections and forks in progress, as {OS thread id: when to stop waiting for it}. Each side registers itself
# before checking for the other, so in a race at least one of them notices.
sections: dict[int, float] = {}
forks: dict[int, float] = {}


@contextlib.contextmanager
def delaying_forks() -> Iterator[None]:
    """Make `os.fork` in other threads wait until this block exits, for at most `MAX_FORK_DELAY_S`."""
    thread = thread_id()
    if sections.get(thread, 0) > now_s():  # nested: do not wait for a fork, which may be waiting for the outer section
        sections[thread] = now_s() + MAX_FORK_DELAY_S
        yield
        return
    try:
        sections[thread] = latest = now_s() + MAX_FORK_DELAY_S
        # Limit the total wait, since a steady stream of forks could otherwise block this thread forever.
        while has_other_threads(forks) and now_s() < latest + MAX_FORK_DELAY_S:
            sections.pop(thread, None)
            sleep(POLL_INTERVAL_S)
            sections[thread] = now_s() + MAX_FORK_DELAY_S
        yield
    finally:
        sections.pop(thread, None)


def get_logger(name: str) -> logging.Logger:
    """Return the named logger, patched to delay forks while its handlers run."""
    logger = logging.getLogger(name)

    def handle(record: logging.LogRecord) -> None:
        with delaying_forks():
            type(logger).handle(logger, record)

    vars(logger).setdefault("handle", handle)  # not a subclass, since the logger may already exist
    return logger


def has_other_threads(entries: dict[int, float]) -> bool:
    return any(thread != thread_id() and until > now_s() for thread, until in entries.copy().items())


def before_fork() -> None:
    deadline = now_s() + MAX_FORK_DELAY_S
    forks[thread_id()] = deadline + MAX_FORK_DELAY_S  # the other hooks and the fork itself take time, too
    while has_other_threads(sections) and now_s() < deadline:
        sleep(POLL_INTERVAL_S)


def after_fork_in_parent() -> None:
    forks.pop(thread_id(), None)


def after_fork_in_child() -> None:
    forks.clear()
    sections.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=before_fork, after_in_parent=after_fork_in_parent, after_in_child=after_fork_in_child)
