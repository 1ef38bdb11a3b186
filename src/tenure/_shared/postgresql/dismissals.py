"""Removes an attached process's requests from a lock's queue when the process stops renewing that lock.

Otherwise, a frozen worker would be granted the lock once for each of its queued requests. In a Raft group, the leader
takes care of this (`_store/locks.pxd`), but with PostgreSQL each instance keeps its own queue. This code runs only on
the background thread.
"""

import asyncio
lazy from collections.abc import Callable

from tenure._api.codec import locks
from tenure._services.locks.acquisitions import RETRIES_IF_DISMISSED, SAFE_TTL_FRACTION
lazy from tenure._postgresql.calls import Call
lazy from tenure._postgresql.requests import LockRequest


class Dismissals:
    """Tracks the lock requests of all attached processes."""

    def __init__(self, forsake: Callable[[Call], None]) -> None:
        self._forsake = forsake
        self._waiting: dict[Call, LockRequest] = {}
        self._dismissed: set[Call] = set()
        self._held: dict[bytes, tuple[LockRequest, asyncio.TimerHandle]] = {}  # keyed by lock name and owner

    def begin(self, call: Call) -> None:
        """Start tracking a request."""
        if (lock := call.lock) is not None and lock.kind == locks.ACQUIRE and lock.note.endswith(RETRIES_IF_DISMISSED):
            self._waiting[call] = lock

    def end(self, call: Call) -> bool:
        """Record a request's outcome. Returns True if the request was dismissed from the lock's queue."""
        if (lock := call.lock) is None:
            return False
        if lock.kind == locks.RENEW_MANY:
            if isinstance(call.outcome, bytes):
                for holder in lock.renewed_locks()[: locks.decode(call.outcome)]:
                    if (held := self._held.get(holder)) is not None:
                        held[1].cancel()
                        self._start_timer(holder, held[0])
            return False
        holder, taken = lock.head[2:], self._waiting.pop(call, None)
        if (held := self._held.pop(holder, None)) is not None:
            taken, timer = held
            timer.cancel()
        is_refused = isinstance(call.outcome, bytes) and not locks.decode(call.outcome)
        may_be_held = isinstance(call.outcome, bytes) or held is not None
        if taken is not None and may_be_held and not is_refused and lock.kind != locks.RELEASE:
            self._start_timer(holder, taken)
        was_dismissed = call in self._dismissed
        self._dismissed.discard(call)
        return was_dismissed

    def close(self) -> None:
        """Cancel all pending dismissals."""
        while self._held:
            self._held.popitem()[1][1].cancel()

    def _start_timer(self, holder: bytes, taken: LockRequest) -> None:
        timer = asyncio.get_running_loop().call_later(taken.ttl_ms / 1000 * SAFE_TTL_FRACTION, self._dismiss, holder)
        self._held[holder] = (taken, timer)

    def _dismiss(self, holder: bytes) -> None:
        taken, _ = self._held.pop(holder)
        for call, lock in list(self._waiting.items()):
            if lock.topic == taken.topic and lock.note == taken.note and not call.is_abandoned:
                self._dismissed.add(call)
                self._forsake(call)
