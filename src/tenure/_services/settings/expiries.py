"""`ExpiryTracker`: detects expired settings keys without waiting for the watch to report them.

A watch reports an expiry only when the leader removes the key, which can take minutes if many keys have expired.
"""

import asyncio
import math
from itertools import islice
lazy from collections.abc import Set

from tenure._api import reads
from tenure._api.codec import UNDECIDED, pin
from tenure._process.background import background
from tenure._process.clock import now_s
lazy from tenure._api.groups import Groups
lazy from tenure._process.waiting import Notifier

# How long to wait after a key expires before rereading it. The watch normally reports the removal within this time.
GRACE_S = 0.3
MAX_BATCH_SIZE = 256  # limits concurrent TTL requests, which share a connection with settings reads


class ExpiryTracker:
    """Tracks when the keys of one settings object expire. Background thread only.

    Without a replica, a separate task fetches the TTLs, so that updates to the settings are not held up.
    """

    def __init__(self, groups: Groups, notifier: Notifier) -> None:
        """`notifier` is used to wake the caller when TTL replies arrive (see `has_news`)."""
        self._groups, self._notifier = groups, notifier
        self._expires_at: dict[bytes, float] = {}
        self._unknown: set[bytes] = set()  # the keys whose TTLs have not been requested yet
        self._ttl_task: asyncio.Task[None] | None = None
        self._answers: dict[bytes, int | BaseException | None] = {}

    def left_s(self) -> float:
        """Return the seconds until the next `review` is due, assuming that no key changes first."""
        return min(self._expires_at.values(), default=math.inf) - now_s()

    def has_news(self) -> bool:
        """Whether TTL replies have arrived, in which case `review` should be called now."""
        return bool(self._answers)

    def review(self, shown: Set[bytes], changed: Set[bytes]) -> bool:
        """Look up any TTLs that may have changed. Returns whether any key in use (`shown`) may have expired.

        Re-raises the error from any failed TTL request.
        """
        answers, self._answers = self._answers, {}
        overdue = {key for key, due in self._expires_at.items() if due <= now_s() and key in shown}
        known = shown - changed - overdue
        self._expires_at = {key: due for key, due in self._expires_at.items() if key in known}
        self._unknown |= shown - known
        for key in list(self._unknown):
            if (view := self._groups.owner_of(key).view()) is not None:
                # If the key is claimed, the watch will report its change.
                answers[key] = pin(view).ttl_ms(key) if (ttl := view.ttl_ms(key, True)) is UNDECIDED else ttl
                self._unknown.remove(key)
        if self._unknown and (self._ttl_task is None or self._ttl_task.done()):
            self._ttl_task = background().spawn(self._ask())
        may_have_expired = bool(overdue)
        for key in answers.keys() & shown - self._unknown:
            if isinstance(left_ms := answers[key], BaseException):
                raise left_ms
            if left_ms is None:
                may_have_expired = True
            elif left_ms >= 0:
                self._expires_at[key] = now_s() + left_ms / 1000 + GRACE_S
        return may_have_expired

    def close(self) -> None:
        """Cancel any pending requests."""
        if self._ttl_task is not None:
            self._ttl_task.cancel()

    async def _ask(self) -> None:
        while keys := list(islice(self._unknown, MAX_BATCH_SIZE)):
            self._unknown.difference_update(keys)
            requests = (reads.read_async(self._groups.owner_of(key), reads.READ_TTL_MS, [key], None) for key in keys)
            answers = zip(keys, await asyncio.gather(*requests, return_exceptions=True), strict=True)
            self._answers |= {
                key: answer for key, answer in answers if key not in self._unknown
            }  # skip keys that changed again during the request
            self._notifier.notify()
