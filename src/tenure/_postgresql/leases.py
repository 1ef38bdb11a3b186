"""`Leases`: when an instance may lease a prefix, rely on its lease, and open it for a write (rules 13 to 16).

Rows change the states. The waits count from when this instance has seen a row committed, by its lease clock. A writer
may also count from the group's time at which another instance had seen that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._api.commands import key_bytes
from tenure._api.groups import OWN_RECORDS
from tenure._core.clock import now_ns
from tenure._postgresql.clock import DRIFT
from tenure._postgresql.rows import Prefix, State
from tenure._store.copy_reads import PREFIXES
from tenure._store.driver import touched_by
from tenure.config import refuse

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tenure._api.commands import Key
    from tenure._postgresql.clock import Instant
    from tenure._postgresql.ledger import Ledger
    from tenure._postgresql.rows import Row
    from tenure._store.driver import Driver

__all__ = ["EVERY_KEY", "LEASE_MS", "Leases", "checked_prefixes"]

LEASE_MS = 1000
ABANDONED = 3  # after so many leases, a reader opens a closing prefix: its writer has gone
EVERY_KEY = b""  # an epoch closes this prefix, since lost rows may have leased any (rule 18)
OPEN, LEASED, CLOSING = State


def overlap(one: bytes, other: bytes) -> bool:
    return one.startswith(other) or other.startswith(one)


def checked_prefixes(given: Iterable[Key]) -> tuple[bytes, ...]:
    """Return the argument `read_mostly` in order, without the prefixes that another one covers."""
    if isinstance(given, str | bytes) or not hasattr(given, "__iter__"):
        raise refuse("read_mostly", f'{given!r} is not a list of prefixes, such as ["flags/"]')
    kept: list[bytes] = []
    for prefix in sorted(map(key_bytes, given)):
        if overlap(prefix, OWN_RECORDS):
            raise refuse(
                "read_mostly", f"{prefix!r} overlaps {OWN_RECORDS!r}, where limits and schedules write all the time"
            )
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    if len(kept) > PREFIXES:
        raise refuse("read_mostly", f"there are {len(kept)} prefixes, but at most {PREFIXES} can be leased")
    return tuple(kept)


class Leases:
    """Background thread only."""

    def __init__(self, own: tuple[bytes, ...]) -> None:
        self._own = own
        self._closing_seen_ns: dict[bytes, int] = {}
        self._write_seen_ns: dict[bytes, int] = {}
        self._wanted_ns: dict[bytes, int] = {}  # when a reader has asked for it
        self._with_ttl: set[bytes] = set()  # as far as is known, until the next write there

    def begin(self, ledger: Ledger) -> None:
        """A snapshot was loaded, so anything may have happened just now."""
        self._closing_seen_ns = dict.fromkeys(ledger.prefixes, now_ns())
        self._write_seen_ns = dict.fromkeys(self._own, now_ns())
        self._with_ttl.clear()

    def note(self, row: Row) -> None:
        """A row was applied."""
        for prefix, change in row.prefixes.items():
            if change.state is CLOSING:
                self._closing_seen_ns[prefix] = now_ns()
            else:
                self._closing_seen_ns.pop(prefix, None)
        if self._own:
            for prefix in touched_by(row.effects, self._own):
                self._write_seen_ns[prefix] = now_ns()
                self._with_ttl.discard(prefix)

    def want(self, bits: int) -> None:
        """Readers want the prefixes of these numbers leased."""
        self._wanted_ns |= {prefix: now_ns() for number, prefix in enumerate(self._own) if bits >> number & 1}

    def closes_in_s(self, prefix: bytes, record: Prefix, passed_ms: int = 0, leases: float = 1 + DRIFT) -> float:
        """How long a closing prefix may still be read from memory somewhere. At 0, it may be opened (rule 15).

        `passed_ms` are known to have passed since another instance saw the closing row.
        """
        passed_ns = max(now_ns() - self._closing_seen_ns[prefix], passed_ms * 1_000_000)
        return max(0, record.lease_ms * leases * 1e6 - passed_ns) / 1e9

    def saw_closing_before(self, prefix: bytes, lease_ns: int) -> bool:
        """Whether this instance had seen the prefix's closing row committed before an instant."""
        return self._closing_seen_ns[prefix] < lease_ns

    def lacks_any(self, ledger: Ledger) -> bool:
        """Whether a prefix that readers have ever wanted is not leased."""
        return any(prefix not in ledger.prefixes or not ledger.prefixes[prefix].is_leased for prefix in self._wanted_ns)

    def for_readers(self, ledger: Ledger, driver: Driver) -> dict[bytes, Prefix]:
        """Return the changes that this instance's readers need (rule 16)."""
        changes: dict[bytes, Prefix] = {}
        for prefix, wanted_ns in self._wanted_ns.items():
            record, since_ns = ledger.prefixes.get(prefix), now_ns() - LEASE_MS * 1_000_000
            if (
                (record is not None and record.state is LEASED)
                or wanted_ns < since_ns
                or self._write_seen_ns[prefix] > since_ns
            ):
                continue
            closing = {
                key: one for key, one in ledger.prefixes.items() if one.state is CLOSING and overlap(key, prefix)
            }
            if any(self.closes_in_s(key, one, 0, ABANDONED) for key, one in closing.items()):
                continue
            if prefix in self._with_ttl or driver.has_ttl_below(prefix):
                self._with_ttl.add(prefix)
            elif sum(one.state is LEASED for one in (ledger.prefixes | changes).values()) < PREFIXES:
                changes = dict.fromkeys(closing, Prefix(OPEN)) | changes | {prefix: Prefix(LEASED, LEASE_MS)}
        return changes

    def publish(self, ledger: Ledger, driver: Driver, sent: Instant) -> None:
        """Tell readers what follows from a statement that has found the end of the log (rule 14)."""
        for number, prefix in enumerate(self._own):
            if (record := ledger.prefixes.get(prefix)) is not None and record.state is LEASED:
                lasts_ns = int(record.lease_ms * (1 - DRIFT) * 1e6)
                driver.lease(number, sent.lease_ns + lasts_ns, sent.wall_ns + lasts_ns)

    def withdraw(self, driver: Driver) -> None:
        """End all reads from memory."""
        for number in range(len(self._own)):
            driver.lease(number, 0, 0)
