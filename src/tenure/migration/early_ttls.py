"""Restores the target's real TTLs before the switchover, except for keys that expire soon.

During an import, TTLs are held so that keys cannot expire in the target (see `held_ttls`). Releasing them all at the
switchover would block writers for a time proportional to the number of keys. To avoid that, long TTLs are released
early and held again shortly before they expire. This is safe because a TTL only needs to be held close to its real
expiry time, when a renewal may be in flight.
"""

import heapq
lazy from collections.abc import Iterable

from tenure.migration import held_ttls
from tenure.migration.parts import batches_by_database
from tenure.migration.values import TTL_TOLERANCE_MS, now_ms
lazy from tenure.migration.parts import Address
lazy from tenure.migration.server import Server

# A TTL is held again this long before it expires. The margin exceeds the time an import waits for an offline server.
MARGIN_MS = 120_000
PERIOD_MS = 10_000  # keys due in the same period are held in one batch


class EarlyTtls:
    """Tracks which TTLs are held, and when each released TTL must be held again."""

    def __init__(self, target: Server) -> None:
        self._target = target
        self._held: set[Address] = set()
        self._due: dict[int, set[Address]] = {}  # period -> keys to hold again when that period starts
        self._period_of: dict[Address, int] = {}
        self._periods: list[int] = []  # a heap of the keys of `_due`

    def adjust(self, database: int, keys: list[bytes]) -> list[bytes]:
        """Hold the TTLs that expire soon, and release the rest. Returns the keys whose TTL was changed."""
        stored = self._target.require(database, [(b"PEXPIRETIME", key) for key in keys])
        current, changes = now_ms() // PERIOD_MS, {}
        for key, old in zip(keys, stored, strict=True):
            address = database, key
            self._forget(address)
            if old < 0:
                continue
            new = held_ttls.real_expiry_ms(old)
            if (period := (new - self._target.skew_ms - MARGIN_MS) // PERIOD_MS) > current:
                self._schedule(address, period)
            else:
                self._held.add(address)
                new = held_ttls.held_expiry_ms(new)
            if new != old:
                changes[key] = new
        self._target.require(database, [(b"PEXPIREAT", key, b"%d" % new) for key, new in changes.items()])
        return list(changes)

    def hold_due(self) -> list[bytes]:
        """Hold the TTLs that are now close to expiry. Returns the keys that may already have expired."""
        late: list[bytes] = []
        while self._periods and (period := self._periods[0]) <= now_ms() // PERIOD_MS:
            addresses = list(self._due[period])
            try:
                for database, keys in batches_by_database(addresses):
                    self.adjust(database, keys)
            except BaseException:  # the next call must recheck all these keys
                for address in addresses:
                    self._forget(address)
                    self._schedule(address, period)
                raise
            if now_ms() + TTL_TOLERANCE_MS >= period * PERIOD_MS + MARGIN_MS:
                late += (key for _, key in addresses)
            if not self._due[period]:  # can be non-empty if the clock was set back
                del self._due[heapq.heappop(self._periods)]
        return late

    def release_rest(self, others: Iterable[Address]) -> None:
        """Release all held TTLs, including those of the keys in `others`."""
        for database, keys in batches_by_database(self._held.union(others)):
            if self._target.has_database(database):
                self._target.release_ttls_of(database, keys)

    def _schedule(self, address: Address, period: int) -> None:
        if period not in self._due:
            self._due[period] = set()
            heapq.heappush(self._periods, period)
        self._due[period].add(address)
        self._period_of[address] = period

    def _forget(self, address: Address) -> None:
        self._held.discard(address)
        if (period := self._period_of.pop(address, None)) is not None:
            self._due[period].remove(address)
