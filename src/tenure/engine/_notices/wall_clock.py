"""Warns when this machine's wall clock differs from the group's."""

import time

from tenure._store.machine import KeyValueMachine
from tenure.engine.protocol import Notice

MAX_CLOCK_SKEW_MS = 1000


def clock_notices(member_id: int, machine: object) -> tuple[Notice, ...]:
    """Return a notice if the wall clock differs from the group's agreed time by more than a second."""
    if not isinstance(machine, KeyValueMachine):
        return ()
    ahead_ms = time.time_ns() // 1_000_000 - machine.date_ms()
    if abs(ahead_ms) <= MAX_CLOCK_SKEW_MS:
        return ()
    direction = "ahead of" if ahead_ms > 0 else "behind"
    message = (
        f"the clock of member {member_id}'s machine is {abs(ahead_ms) / 1000:.1f} s {direction} the time that the "
        "members agree on: correct the clock, or check its time service; TTLs and locks do not depend on it unless "
        "all machines reboot at once"
    )
    return (Notice("clock", (member_id,), message),)
