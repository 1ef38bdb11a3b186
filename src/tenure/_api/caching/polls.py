"""`Poll`: lets the callers of one process that wait for the same cache entry share their requests. Any thread.

Without it, each waiter would read the entry after every pause. With it, one waiter reads, and the others read only
when that one has seen a change. A poll passes on hints and never results, so it takes no lock: a race costs a request
or a pause. No waiter depends on another one, which may be cancelled or belong to a blocked event loop.

A refused claim, as in a full store, changes nothing that a read could see. So each waiter that has seen the same state
then asks for itself.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from tenure._process.clock import now_s

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from tenure._api.databases import Database

__all__ = ["Poll", "poll_of"]

CLAIMING_S = 0.25  # after which an unanswered attempt to take the claim no longer keeps others from trying


class Poll:
    """What the waiters of one entry know together.

    Attributes:
        seen: the state of the entry at a waiter's latest read; None: every waiter should read.
    """

    def __init__(self) -> None:
        self.seen: object = None
        self._read_at = self._claiming_until = 0.0
        self._refused_in: object = None  # the entry's state when the last attempt to claim it raised

    @contextlib.contextmanager
    def waiting(self) -> Iterator[Poll]:
        """Wrap a caller's wait. What ends the wait concerns the other waiters too, unless it is a cancellation."""
        try:
            yield self
        except Exception:
            self.seen = None
            raise
        self.seen = None

    def should_read(self, seen: object, pause_s: float) -> bool:
        """Whether a waiter that has seen the state `seen`, and has then paused, must read the entry itself."""
        if seen == self.seen and seen != self._refused_in and now_s() < self._read_at + pause_s:
            return False
        self._read_at = now_s()
        return True

    async def try_claim(self, seen: object, take: Callable[[], Awaitable[bool]]) -> bool:
        """Return `await take()`, or False at once while another waiter is trying to take the claim."""
        if seen != self._refused_in and now_s() < self._claiming_until:
            return False
        self._claiming_until = now_s() + CLAIMING_S
        try:
            is_taken = await take()
        except Exception:
            self._refused_in = seen
            raise
        finally:
            self._claiming_until = 0.0
        self._refused_in = None
        return is_taken


polls: WeakValueDictionary[tuple[int, int, bytes], Poll] = WeakValueDictionary()


def poll_of(data: Database, key: bytes) -> Poll:
    """Return the poll of an entry. It lasts as long as a waiter refers to it."""
    return polls.setdefault((id(data.backend), data.number, key), Poll())
