"""`GroupTime`: estimates the store's shared time from PostgreSQL's clock, erring on the early side.

All processes of a store measure TTLs in *group time*, which is the database's clock minus a *skew*. The skew is
adjusted to cancel out jumps of that clock. Each log row records its group time and skew, and the database rejects the
row if its timestamp is too old. The permitted age is called the *slack*. The *lease clock* is this machine's monotonic
clock. See rules 8 to 10 of docs/internals/design/0020-postgresql.md.
"""

import collections
import logging
import time
from typing import NamedTuple

from tenure._api import problems
from tenure._core.clock import now_ns
from tenure._process.fork_gate import get_logger
lazy from tenure._postgresql.rows import Row

logger = get_logger("tenure.postgresql")

MAX_CLOCK_DRIFT = 1 / 8  # the fraction by which a lease clock may run fast or slow
SLACK_MS, MAX_SLACK_MS = 250, 5000
MIN_DETECTED_JUMP_MS = 250  # smaller jumps of the database's clock go undetected
JUMP_DETECTION_WINDOW_MS = 1000  # over longer intervals, lease clock drift could hide a jump
MAX_EXTRA_DELAY_MS = 100  # a clock reading is discarded if the reply took this much longer than usual
BYTES_PER_MS = 2000  # a large row gets extra slack for its transfer time
SAFETY_FACTOR = 0.999  # keeps a slightly fast local clock from timestamping a row ahead of the database


class Instant(NamedTuple):
    """A reading of the lease clock and the wall clock."""

    lease_ns: int
    wall_ns: int


def now() -> Instant:
    """Read the lease clock and the wall clock."""
    return Instant(now_ns(), time.time_ns())


class GroupTime:
    """One process's estimate of the database's clock and of group time.

    Attributes:
        skew_ms: the skew to record in this process's next row.
        is_known: whether there is a valid reading. Without one, the estimates are meaningless.
        asked_ns: the lease clock's time just before the database's clock was last queried.
    """

    def __init__(self) -> None:
        self.skew_ms = 0
        self.is_known = False
        self.asked_ns = 0
        self._logged_skew_ms: int | None = None
        self._clock_ms = 0  # the last reading of the database's clock
        self._arrived = Instant(0, 0)  # when that reading arrived
        self._round_trips: collections.deque[int] = collections.deque(maxlen=8)
        self._slack_doublings = self._queued_ms = 0

    def forget(self) -> None:
        """Invalidate the estimate, because the local copy of the store was replaced."""
        self.is_known, self._logged_skew_ms = False, None

    def record_round_trip(self, sent: Instant, arrived: Instant) -> int:
        """Record a statement's round-trip time, and return it in milliseconds."""
        self._round_trips.append(max(arrived.lease_ns - sent.lease_ns, arrived.wall_ns - sent.wall_ns) // 1_000_000)
        return self._round_trips[-1]

    def learn(self, clock_ms: int, sent: Instant, arrived: Instant, last: Row) -> None:
        """Update the estimate from a statement that read the database's clock. `last` is the log's last row."""
        is_blurred = self.record_round_trip(sent, arrived) > MAX_EXTRA_DELAY_MS + self._latency_margin_ms()
        if last.skew_ms != self._logged_skew_ms:
            self.is_known = self.is_known and last.skew_ms == self.skew_ms
            self.skew_ms = self._logged_skew_ms = last.skew_ms
        if is_blurred:  # if replies stay this slow, the round-trip estimate soon adapts
            return
        if (step_ms := self._estimate_jump_ms(clock_ms, sent, last)) > self._max_undetected_jump_ms() and last.time_ms:
            self.skew_ms += step_ms
            if step_ms > JUMP_DETECTION_WINDOW_MS:
                text = "the database's clock jumped %.1f s ahead relative to this machine's; TTLs ignore the jump"
                problems.log(logger, logging.WARNING, text, step_ms / 1000)
        self.skew_ms = min(self.skew_ms, clock_ms - last.time_ms)  # group time must never go backwards
        self._clock_ms, self._arrived, self.is_known = clock_ms, arrived, True
        self.asked_ns = sent.lease_ns

    def _estimate_jump_ms(self, clock_ms: int, sent: Instant, last: Row) -> int:
        """Estimate how far the database's clock has jumped forward relative to this machine's clocks."""
        if not self.is_known:
            return clock_ms - sent.wall_ns // 1_000_000 - last.ahead_ms
        passed_ms = (sent.wall_ns - self._arrived.wall_ns) // 1_000_000
        if (by_lease_ms := (sent.lease_ns - self._arrived.lease_ns) // 1_000_000) < JUMP_DETECTION_WINDOW_MS:
            passed_ms = max(passed_ms, int(by_lease_ms / (1 + MAX_CLOCK_DRIFT)))
        return clock_ms - self._clock_ms - passed_ms

    def _latency_margin_ms(self) -> int:
        return 2 * min(self._round_trips)

    def _max_undetected_jump_ms(self) -> int:
        return MIN_DETECTED_JUMP_MS + 2 * self._latency_margin_ms()

    def clock_ms(self) -> int:
        """Estimate the current time on the database's clock."""
        passed_ns = min(now_ns() - self._arrived.lease_ns, time.time_ns() - self._arrived.wall_ns)
        return self._clock_ms + int(max(0, passed_ns) * SAFETY_FACTOR) // 1_000_000

    @property
    def ahead_ms(self) -> int:
        """The database's clock minus this machine's wall clock."""
        return self._clock_ms - self._arrived.wall_ns // 1_000_000

    @property
    def ahead_of_lease_ns(self) -> int:
        """Group time minus the lease clock, in nanoseconds."""
        return (self._clock_ms - self.skew_ms) * 1_000_000 - self._arrived.lease_ns

    def slack_ms(self, size: int) -> int:
        """Return how far a row's timestamp may lag the database's clock, given `size` bytes of requests."""
        usual_ms = min((SLACK_MS + self._latency_margin_ms()) << self._slack_doublings, MAX_SLACK_MS)
        return usual_ms + self._queued_ms + size // BYTES_PER_MS

    def grace_ms(self, size: int) -> int:
        """Return the time to add to a lock's TTL: the slack, plus the largest clock jump that goes unnoticed."""
        return self.slack_ms(size) + self._max_undetected_jump_ms()

    def note_append(self, took_s: float, *, was_in_time: bool) -> None:
        """Increase the slack after a row was rejected as late, or reset it after a row arrived in time.

        Two consecutive slow statements suggest queueing, for example in a connection pooler. A single one may just
        mean that this process was paused.
        """
        self._slack_doublings = 0 if was_in_time else min(self._slack_doublings + 1, 5)
        self._queued_ms = 0 if was_in_time else 3 * min(int(took_s * 1000), self._round_trips[-1])
