"""Warns when this machine's wall clock differs from the group's.

A message that has waited in a socket carries an old time, so the group's time can lag although every clock is right.
The leader's next message corrects that. If a paused member is elected first, it corrects the date after a minute.
"""

import math
import time

from tenure._process.clock import monotonic_s
from tenure._store.machine import KeyValueMachine
from tenure.engine.protocol import Notice

MAX_CLOCK_SKEW_S = 1.0
MIN_SKEW_DURATION_S = 2.0
MIN_PAUSE_S = 1.0  # twice the usual time between two checks
PAUSE_EFFECT_S = 70.0  # an election, and DATE_CORRECTION_DELAY_MS (_store/state/store.pyx)


class ClockMonitor:
    """Compares the wall clock with the date of a key-value store. `notices` is thread-safe, but `check` is not."""

    def __init__(self, member_id: int, machine: object) -> None:
        self._member_id = member_id
        self._machine = machine if isinstance(machine, KeyValueMachine) else None
        self._checked_at = monotonic_s()
        self._pauses: list[tuple[float, float]] = []  # when each recent pause ended, and its length
        self._skewed_since = math.inf
        self._lasting_skew_s = 0.0

    def check(self) -> None:
        """Measure the difference. Must be called about twice a second, since a longer gap counts as a pause."""
        if self._machine is None:
            return
        ahead_s, now = (time.time_ns() // 1_000_000 - self._machine.date_ms()) / 1000, monotonic_s()
        self._pauses = [pause for pause in self._pauses if now - pause[0] < PAUSE_EFFECT_S]
        if (gap_s := now - self._checked_at) > MIN_PAUSE_S:
            self._pauses.append((now, gap_s))
        self._checked_at = now
        is_skewed = not -MAX_CLOCK_SKEW_S <= ahead_s <= MAX_CLOCK_SKEW_S + sum(length for _, length in self._pauses)
        self._skewed_since = min(self._skewed_since, now) if is_skewed else math.inf
        self._lasting_skew_s = ahead_s if now - self._skewed_since >= MIN_SKEW_DURATION_S else 0.0

    def notices(self) -> tuple[Notice, ...]:
        """Return a notice if the clock keeps differing by more than a second, and no pause explains that."""
        if not (ahead_s := self._lasting_skew_s):
            return ()
        direction = "ahead of" if ahead_s > 0 else "behind"
        message = (
            f"the clock of member {self._member_id}'s machine is {abs(ahead_s):.1f} s {direction} the time that the "
            "members agree on: correct the clock, or check its time service; TTLs and locks do not depend on it unless "
            "all machines reboot at once"
        )
        return (Notice("clock", (self._member_id,), message),)
