"""`SharedPoll`: coalesces the requests of callers in one process that wait for the same cache entry. Thread-safe.

One waiter polls the entry, and the others read it only after that waiter has seen a change. Waiters share hints but
never results, so no lock is needed: a race just costs an extra request or pause. No waiter relies on another to make
progress, since any of them may be cancelled or stuck in a blocked event loop.

If the store rejects a claim (because it is full, for example), the other waiters cannot learn this by polling. So after
a rejection, each waiter tries to take the claim itself, as long as the entry's state is unchanged.
"""

import contextlib
from weakref import WeakValueDictionary
lazy from collections.abc import Awaitable, Callable, Iterator

from tenure._process.clock import now_s
lazy from tenure._api.databases import Database

CLAIM_ATTEMPT_S = 0.25  # how long a pending attempt to take the claim stops other waiters from trying


class SharedPoll:
    """State shared by all callers that are waiting for one entry.

    Attributes:
        seen: the entry's state at the most recent read, or None if every waiter should read it again.
    """

    def __init__(self) -> None:
        self.seen: object = None
        self._read_at = self._claiming_until = 0.0
        self._claim_failed_state: object = None  # the entry's state the last time a claim attempt raised an error

    @contextlib.contextmanager
    def waiting(self) -> Iterator[SharedPoll]:
        """Wrap a caller's wait. On exit, make the other waiters reread the entry, unless the caller was cancelled."""
        try:
            yield self
        except Exception:
            self.seen = None
            raise
        self.seen = None

    def should_read(self, seen: object, pause_s: float) -> bool:
        """Whether a waiter that last saw the state `seen` must read the entry itself after its pause."""
        if seen == self.seen and seen != self._claim_failed_state and now_s() < self._read_at + pause_s:
            return False
        self._read_at = now_s()
        return True

    async def try_claim(self, seen: object, take: Callable[[], Awaitable[bool]]) -> bool:
        """Return `await take()`, or return False immediately if another waiter is already trying to take the claim."""
        if seen != self._claim_failed_state and now_s() < self._claiming_until:
            return False
        self._claiming_until = now_s() + CLAIM_ATTEMPT_S
        try:
            is_taken = await take()
        except Exception:
            self._claim_failed_state = seen
            raise
        finally:
            self._claiming_until = 0.0
        self._claim_failed_state = None
        return is_taken


polls: WeakValueDictionary[tuple[int, int, bytes], SharedPoll] = WeakValueDictionary()


def get_shared_poll(data: Database, key: bytes) -> SharedPoll:
    """Return the `SharedPoll` for an entry. A `SharedPoll` is discarded once no waiter references it."""
    return polls.setdefault((id(data.backend), data.number, key), SharedPoll())
