"""`Expiries`: tells a settings object when one of its keys has expired, although no change has said so.

A watch reports an expiry only when the leader removes the key. Behind many other expired keys, that can take minutes.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from tenure._api import reads
from tenure._process.clock import now_s

if TYPE_CHECKING:
    from collections.abc import Set

    from tenure._api.backend import Backend

__all__ = ["Expiries"]

GRACE_S = 0.3  # without a backlog, the removal is reported within this time, and no read is needed


class Expiries:
    """The times at which the keys of one settings object expire. Only tenure's background thread uses it."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._due: dict[bytes, float] = {}

    def left_s(self) -> float:
        """Return the seconds until `review` should be called, even if nothing changes."""
        return min(self._due.values(), default=math.inf) - now_s()

    async def review(self, shown: Set[bytes], changed: Set[bytes]) -> bool:
        """Look up the TTLs that may be new. Returns whether a key that the settings show may have expired."""
        overdue = {key for key, due in self._due.items() if due <= now_s() and key in shown}
        known = shown - changed - overdue
        self._due = {key: due for key, due in self._due.items() if key in known}
        may_have_expired = bool(overdue)
        for key in shown & changed | overdue:
            if (left_ms := await self._ttl_ms(key)) is None:
                may_have_expired = True
            elif left_ms >= 0:
                self._due[key] = now_s() + left_ms / 1000 + GRACE_S
        return may_have_expired

    async def _ttl_ms(self, key: bytes) -> int | None:
        view = self._backend.view()
        left_ms: int | None = (
            await reads.read_async(self._backend, reads.TTL_MS, [key], None) if view is None else view.ttl_ms(key, True)
        )
        return left_ms
