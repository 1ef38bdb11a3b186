"""`Window`, a process's view of one rate-limit period, and `PendingDecision`, a request that waits for the group.

The Raft group keeps a counter for each period, or *window*. With `exact=False`, a process may allow requests *ahead*
of the group, that is, before the counter includes them.

Calling threads modify only `seen_at`, `has_refused` and `passed`, each in a single atomic operation. All other
attributes belong to the background thread, which writes `others` before `confirmed`. Callers read them in the opposite
order, so a caller that sees its requests confirmed also sees the matching count, and no lock is needed.

A fixed window lasts as long as its counter's TTL, so no wall clock is involved. A sliding window has a counter for each
`per`-second interval of Unix time, and adds the part of the previous counter that overlaps the last `per` seconds.
"""

import functools
from typing import NamedTuple

from tenure._api import commands
from tenure._api.codec import Tally
from tenure._api.pickles import pickled_as_part_of
from tenure._process.clock import now_s, wall_ms
from tenure._process.waiting import Notifier
from tenure.config import as_seconds
from tenure.errors import InvalidArgument
lazy from tenure.config import Duration

COUNTER_PREFIX = b"tenure:limit:"
MAX_KEY_BYTES = 1000  # keys come from clients, and one huge key must not fail the write of a whole batch
MAX_COST = 2**50  # so that no batch overflows a counter
MAX_TOTAL = 2**62
CLOCK_RESOLUTION_S = 0.001  # the resolution of the group's clock, which rounds down

type Name = tuple[bytes, float, bool]  # the key, the length of the window, and whether it slides


@pickled_as_part_of("tenure.coordinator")
class Decision(NamedTuple):
    """The result of `store.limit`. It is true if the request is allowed.

    Attributes:
        allowed: whether the request is allowed.
        remaining: how much of the limit is left in this window, as far as this process knows.
        retry_after: seconds to wait before retrying a refused request. For an allowed request this is 0, unless the
            request used up the limit, in which case it is the time until the next one would be allowed.
    """

    allowed: bool
    remaining: int
    retry_after: float

    def __bool__(self) -> bool:
        return self.allowed


new_tuple = tuple.__new__  # avoids the Python-level call in `Decision(...)`


def check_amounts(limit: object, cost: object) -> None:
    """Raise `InvalidArgument` unless `limit` is a non-negative integer and `cost` is between 1 and `MAX_COST`."""
    if isinstance(limit, bool) or not isinstance(limit, int) or limit < 0:
        raise InvalidArgument(f"limit: expected a whole number, 0 or more, not {limit!r}", field="limit")
    if isinstance(cost, bool) or not isinstance(cost, int) or not 0 < cost <= MAX_COST:
        remedy = ": use `peek_limit` to check without counting" if cost == 0 else ""
        raise InvalidArgument(f"cost: expected a whole number from 1 to 2**50, not {cost!r}{remedy}", field="cost")


def make_limit_name(key: commands.Key, per: Duration, sliding: bool) -> Name:
    """Return the tuple that identifies a limit, normalizing `key` to bytes and `per` to seconds."""
    if type(per) is not int and type(per) is not float:
        per = as_seconds("per", per)
    return key.encode() if type(key) is str and key.isascii() else commands.key_bytes(key), per, bool(sliding)


@functools.lru_cache(64)
def window_ms(per: float) -> int:
    """Validate `per` and convert it to milliseconds.

    The result is cached, because this runs for every new key and programs use only a few values of `per`.
    """
    return commands.duration_ms("per", per)


def counter_key_and_ttl(key: bytes, per: float) -> tuple[bytes, int]:
    """Return the key of a fixed window's counter, and the window's length in milliseconds."""
    if len(key) > MAX_KEY_BYTES:
        raise InvalidArgument(f"key: a rate limit's key must be at most {MAX_KEY_BYTES} bytes", field="key")
    per_ms = window_ms(per)
    return COUNTER_PREFIX + b"%d:%b" % (per_ms, key), per_ms


class Window:
    """This process's view of one rate-limit window: its counts and end time.

    Attributes:
        counters: the key of the window's counter, followed by the previous window's key if this one slides.
        ttl_ms: the TTL of a new counter.
        passed: the total cost of the requests that this process has allowed.
        confirmed: the part of `passed` that the group has counted.
        others: the group's count minus `confirmed`.
        previous: the count of the previous window, if this one slides.
        seen_at: when the group's count was last seen, or 0 if never.
        end: when the window ends. This is only an estimate until `is_end_known` is set, and until then no request is
            refused locally.
        has_refused: whether a refusal was reported to the admin page. While this is false, refusals bypass the
            compiled fast path, which cannot report them.
    """

    __slots__ = (
        "confirmed", "counters", "end", "has_refused", "is_end_known", "name", "others", "passed", "previous",
        "seen_at", "slides", "ttl_ms",
    )  # fmt: skip

    def __init__(self, name: Name, now: float) -> None:
        key, per, self.slides = self.name = name
        counter, per_ms = counter_key_and_ttl(key, per)
        if self.slides:
            index, elapsed_ms = divmod(wall_ms(), per_ms)
            now = now_s()  # must follow `wall_ms()`, or a pause between the two calls would shorten `retry_after`
            self.counters = tuple(COUNTER_PREFIX + b"%d/%d:%b" % (per_ms, period, key) for period in (index, index - 1))
            self.ttl_ms, self.end = 2 * per_ms - elapsed_ms, now + (per_ms - elapsed_ms) / 1000
        else:
            self.counters = (counter,)
            self.ttl_ms, self.end = per_ms, now + per
        self.is_end_known = self.slides
        self.has_refused = False
        self.passed = Tally()
        self.confirmed = self.others = self.previous = 0
        self.seen_at = 0.0

    def carried(self, now: float) -> int:
        """Return the part of the previous window's count that still counts against this sliding window."""
        return int(self.previous * min(1.0, max(0.0, self.end - now) / self.name[1]) + 0.5)

    def used(self, now: float) -> int:
        """Return how much of the limit is used in this window, as far as this process knows."""
        return self.others + self.passed.total + (self.previous and self.carried(now))

    def unconfirmed(self) -> int:
        """Return the cost of the locally allowed requests that the group has not yet counted."""
        return self.passed.total - self.confirmed

    def take(self, limit: int, cost: int, ceiling: int, now: float) -> Decision | None:
        """Add a request's cost to `passed`, and return a `Decision` that allows the request.

        Returns None instead if the request would exceed `limit`, or raise `passed` above `ceiling`.
        """
        available = limit - self.others - (self.previous and self.carried(now))
        if available <= 0 or not (total := self.passed.add(cost, min(available, ceiling, MAX_TOTAL))):
            return None
        remaining = available - total
        return new_tuple(Decision, (True, remaining, 0.0 if remaining else self.wait_s(limit, 1, now)))

    def refusal(self, limit: int, cost: int, now: float) -> Decision:
        """Return the `Decision` that refuses a request, with the time after which to retry."""
        return new_tuple(Decision, (False, max(0, limit - self.used(now)), self.wait_s(limit, cost, now)))

    def wait_s(self, limit: int, cost: int, now: float) -> float:
        """Return the number of seconds until the limit has enough capacity for a request with this `cost`."""
        left_s, per = max(0.0, self.end - now), self.name[1]
        if not self.slides or cost > limit:
            return left_s
        count = self.others + self.passed.total
        if count + cost > limit:  # must also wait for part of this window's count to slide out
            return left_s + per * (1 - (limit - cost + 0.5) / count) + 2 * CLOCK_RESOLUTION_S
        return max(0.0, left_s - per * (limit - cost - count + 0.5) / (self.previous or 1)) + CLOCK_RESOLUTION_S

    def set_end_from_ttl(self, left_ms: int, asked_at: float, now: float) -> None:
        """Set a fixed window's end from its counter's remaining TTL. `asked_at` is when the TTL query was sent.

        Once known, a window's end never moves later, because refused callers have received it as `retry_after`.
        """
        if not self.slides:
            end = now + left_ms / 1000 + CLOCK_RESOLUTION_S
            is_same_window = self.is_end_known and asked_at + left_ms / 1000 <= self.end + CLOCK_RESOLUTION_S
            self.end = min(self.end, end) if is_same_window else end
            self.is_end_known = True


class PendingDecision:
    """A request waiting for the group's decision. If `cost` is 0, the caller only waits for counts to be sent.

    Attributes:
        has_deadline: whether the caller has its own deadline, and so keeps waiting after a write times out.
        is_open: whether the caller is still waiting.
        outcome: the answer. None means that the caller should decide again.
    """

    def __init__(self, window: Window, limit: int, cost: int, *, has_deadline: bool = False) -> None:
        self.window = window
        self.limit = limit
        self.cost = cost
        self.has_deadline = has_deadline
        self.is_open = True
        self.outcome: Decision | Exception | None = None
        self.notifier = Notifier()

    def answer(self, outcome: Decision | Exception | None) -> None:
        """Set the outcome and wake the caller, if the caller is still waiting."""
        if self.is_open:
            self.outcome = outcome
            self.is_open = False
            self.notifier.notify()

    def is_answered(self) -> bool:
        """Whether the question was answered or abandoned. The caller waits until this is true."""
        return not self.is_open
