"""Warns when this machine's wall clock differs from the group's.

A message that has waited for a paused member carries an old time, which sets the group's time back although every clock
is right. The leader's next message corrects that. But if the paused member is elected first, all members lag until it
corrects the date, a minute later. So a difference is not reported as far as such a setback explains it.
"""

import math
import time
from collections import deque
lazy from collections.abc import Callable

from tenure._process.clock import now_s
from tenure._store.machine import KeyValueMachine
from tenure.engine.protocol import Notice

MAX_CLOCK_SKEW_S = 1.0
MIN_SKEW_DURATION_S = 2.0
REMEMBERED_CHECKS = 160  # enough for an election and DATE_CORRECTION_DELAY_MS (_store/state/store.pyx)


class ClockMonitor:
    """Compares the wall clock with the date of a key-value store. `notices` is thread-safe, but `check` is not."""

    def __init__(self, member_id: int, machine: object, has_leader: Callable[[], bool]) -> None:
        self._member_id, self._has_leader = member_id, has_leader
        self._machine = machine if isinstance(machine, KeyValueMachine) else None
        self._offsets: deque[float] = deque(maxlen=REMEMBERED_CHECKS)  # the date minus this machine's steady clock
        self._skewed_since = math.inf
        self._lasting_skew_s = 0.0

    def check(self) -> None:
        """Measure the difference. Must be called about twice a second."""
        if self._machine is None:
            return
        has_leader = self._has_leader()  # before the first leader, the date may be this machine's own
        date_s, now = self._machine.date_ms() / 1000, now_s()
        ahead_s, offset_s = time.time_ns() / 1e9 - date_s, date_s - now
        if has_leader:
            self._offsets.append(offset_s)
        setback_s = max([offset_s, *self._offsets]) - offset_s
        is_skewed = not -MAX_CLOCK_SKEW_S <= ahead_s <= MAX_CLOCK_SKEW_S + setback_s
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
