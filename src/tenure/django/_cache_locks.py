"""`CacheLock`: what `cache.lock` returns. It has the calls of redis-py's lock, on a lock of the store."""

from __future__ import annotations

import math
import threading
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Self

from tenure._api.codec import locks
from tenure._api.commands import duration_ms
from tenure._api.locks import Lock
from tenure._api.locks.blocks import Block, Entry
from tenure._api.locks.claims import Claim, Terms
from tenure._process.clock import now_s
from tenure.errors import InvalidArgument, LockHeld

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._api.databases import Database

__all__ = ["CacheLock"]

RENEWED_TTL_S = 10.0
NOT_HELD = "this lock object is not held: it was not acquired, or its `timeout` has passed"


class CacheLock:
    """With a `timeout` it expires after that time, as in Redis. Without one, it is renewed while its process lives."""

    def __init__(
        self,
        reach: Callable[[], Database],
        name: bytes,
        timeout_s: float | None,
        *,
        blocking: bool,
        blocking_timeout_s: float | None,
        thread_local: bool,
    ) -> None:
        """`reach` raises during a known outage."""
        self._reach, self._name, self._timeout_s = reach, name, timeout_s
        self._blocking, self._blocking_timeout_s = blocking, blocking_timeout_s
        self._own: Any = threading.local() if thread_local else SimpleNamespace()

    def acquire(
        self, sleep: float | None = None, blocking: bool | None = None, blocking_timeout: float | None = None
    ) -> bool:
        """Take the lock. Returns False if another client still has it. Waiters queue, so `sleep` is ignored."""
        wait_s = self._blocking_timeout_s if blocking_timeout is None else blocking_timeout
        if not (self._blocking if blocking is None else blocking):
            wait_s = 0
        backend = self._reach().backend
        try:
            if self._timeout_s:
                backend.attach()
                claim = Claim(Terms(backend, self._name, self._timeout_s), Block(Entry(), reenters=False))
                claim.take(math.inf if wait_s is None else now_s() + wait_s)
                self._own.held = claim
            else:
                self._own.held = Lock(backend, self._name, RENEWED_TTL_S, wait_s).acquire()
        except LockHeld:
            return False
        return True

    def release(self) -> None:
        """Release the lock. Raises `InvalidArgument` if this object does not hold it."""
        held, self._own.held = self._held(), None
        if isinstance(held, Lock):
            held.release()
        else:
            self._send(held.request(locks.GIVE_BACK))

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add seconds to the TTL, or replace it. Raises `InvalidArgument` if this object does not hold the lock."""
        if isinstance(held := self._held(), Claim):
            asked = now_s()
            ttl_s = additional_time + (0 if replace_ttl else max(0.0, held.expires_at - asked))
            self._send(locks.encode(locks.KEEP, self._name, held.holder, duration_ms("additional_time", ttl_s)))
            held.expires_at = asked + ttl_s
        return True

    def reacquire(self) -> bool:
        """Set the TTL back to `timeout`."""
        return self.extend(self._timeout_s or 0, replace_ttl=True)

    def locked(self) -> bool:
        """Whether any client holds the lock."""
        return self._token() is not None

    def owned(self) -> bool:
        """Whether this object holds the lock."""
        held = getattr(self._own, "held", None)
        return held is not None and held.token == self._token()

    def __enter__(self) -> Self:
        if not self.acquire():
            raise LockHeld("another client has the lock: try again later, or pass a longer `blocking_timeout`")
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.release()

    def _held(self) -> Lock | Claim:
        held: Lock | Claim | None = getattr(self._own, "held", None)
        if held is None:
            raise InvalidArgument(NOT_HELD)
        return held

    def _token(self) -> int | None:
        data = self._reach()
        owner = Lock(data.backend, self._name, RENEWED_TTL_S, None).owner(timeout=data.timeout_s)
        return None if owner is None else owner.token

    def _send(self, request: bytes) -> None:
        data = self._reach()
        if not locks.decode(data.backend.send(request, data.timeout_s)):
            raise InvalidArgument(NOT_HELD)
