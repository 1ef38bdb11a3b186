"""Checks lock exclusivity and key expiry times as observed by clients.

Timestamps come from `time.monotonic_ns`, which tests never adjust. The group may use another machine's clock, and
clock rates may be off by an eighth, so a duration d may last from 7/9 d to 9/7 d.
"""

from dataclasses import dataclass, field
from itertools import pairwise

LEAST, MOST = 7 / 9, 9 / 7
LATE_S = 1.0  # allowance for replicating an expiry on a busy machine


@dataclass(frozen=True, slots=True, order=True)
class Holding:
    """An interval during which a client believed it held a lock."""

    took_ns: int
    held_ns: int
    token: int
    lock: str
    holder: str


@dataclass(slots=True)
class ExpiringKey:
    """A key set with a TTL between `call_ns` and `ret_ns`. Reads are (call time, reply time, found)."""

    key: str
    ttl_s: float
    call_ns: int
    ret_ns: int
    reads: list[tuple[int, int, bool]] = field(default_factory=list)


def check_holdings(holdings: list[Holding]) -> str | None:
    """Describe overlapping holders or non-increasing tokens, or return None."""
    for lock in sorted({one.lock for one in holdings}):
        longest: Holding | None = None
        for one in sorted(one for one in holdings if one.lock == lock):
            if longest is not None and longest.held_ns > one.took_ns:
                both_s = (min(longest.held_ns, one.held_ns) - one.took_ns) / 1e9
                return f"the lock {lock} had two holders for {both_s:.3f} s:\n{longest}\n{one}"
            if longest is not None and longest.token >= one.token:
                return f"the token of the lock {lock} did not rise:\n{longest}\n{one}"
            longest = one
    return None


def longest_idle_s(holdings: list[Holding], lock: str, begin_ns: int, end_ns: int) -> float:
    """Return the longest time that the contended lock was free in this interval."""
    within = sorted(one for one in holdings if one.lock == lock and one.held_ns >= begin_ns and one.took_ns <= end_ns)
    edges = [(begin_ns, begin_ns), *((one.took_ns, one.held_ns) for one in within), (end_ns, end_ns)]
    return max(later[0] - earlier[1] for earlier, later in pairwise(edges)) / 1e9


def check_expiries(expiring_keys: list[ExpiringKey]) -> str | None:
    """Describe keys that expired too early or too late, or return None."""
    for expiring in expiring_keys:
        surely_there_ns = expiring.call_ns + int(expiring.ttl_s * LEAST * 1e9)
        surely_gone_ns = expiring.ret_ns + int((expiring.ttl_s * MOST + LATE_S) * 1e9)
        gone_ns = None
        for call_ns, ret_ns, there in sorted(expiring.reads):
            after_s = (call_ns - expiring.call_ns) / 1e9
            if not there and ret_ns < surely_there_ns:
                return f"{expiring.key} should live for {expiring.ttl_s:.1f} s and was gone after {after_s:.2f} s"
            if there and call_ns > surely_gone_ns:
                return (
                    f"{expiring.key} should live for {expiring.ttl_s:.1f} s and was still there after {after_s:.2f} s"
                )
            if there and gone_ns is not None and call_ns > gone_ns:
                return f"{expiring.key} had expired, and was there again after {after_s:.2f} s"
            if not there:
                gone_ns = min(ret_ns, gone_ns or ret_ns)
    return None
