"""`PreferredLeader`: returns a group's leadership to one member, which keeps the groups' leaders on different machines.

The leader hands over once each time that member has been unreachable, as during a restart. So an operator's transfer to
another member is not undone.
"""

import contextlib

from tenure._process.clock import now_s
from tenure._remote.observer import Seen
from tenure.errors import TenureError
lazy from tenure._remote.observer import Sighting
lazy from tenure.engine.protocol import Engine

__all__ = ["PreferredLeader"]

TRIAL_S = 2.0  # the member must answer for this long, and then have the entries that were committed at the start
FIRST_PAUSE_S, LONGEST_PAUSE_S = 5.0, 600.0  # between attempts, because writes wait during each
TRANSFER_TIMEOUT_S = 1.0


class PreferredLeader:
    """One member's view of its group's preferred leader. Not thread-safe."""

    def __init__(self, id: int) -> None:
        self.id = id
        self._has_led = False  # since it was last unreachable
        self._trial: tuple[float, int] | None = None  # its end, and the index to reach
        self._pause_s, self._pauses_until = FIRST_PAUSE_S, 0.0

    def tend(self, engine: Engine, sighting: Sighting) -> None:
        """Hand over if this member leads, and the preferred one is back and keeps up."""
        status, now = engine.status(), now_s()
        if sighting.seen is Seen.LEADING or sighting.seen <= Seen.SILENT:
            self._has_led = sighting.seen is Seen.LEADING
        is_due = status.leader == status.member_id != self.id and not self._has_led and now >= self._pauses_until
        if not is_due or sighting.seen is not Seen.FOLLOWING:
            self._trial = None
        elif self._trial is None:
            self._trial = now + TRIAL_S, status.commit_index
        elif now >= self._trial[0]:
            index, self._trial = self._trial[1], None
            if sighting.last_index >= index:
                if now > self._pauses_until + LONGEST_PAUSE_S:
                    self._pause_s = FIRST_PAUSE_S
                self._pauses_until, self._pause_s = now + self._pause_s, min(2 * self._pause_s, LONGEST_PAUSE_S)
                with contextlib.suppress(TenureError):
                    engine.transfer_leadership(self.id, timeout=TRANSFER_TIMEOUT_S)
