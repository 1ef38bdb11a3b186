"""An instance's two clocks, and its estimate of the group's time."""

from typing import NamedTuple

from .rows import Reading, Row
from .rules import DRIFT, RECENT, STEP
lazy from .world import World


class Instant(NamedTuple):
    """A reading of both clocks."""

    lease: float
    wall: float


class Clocks:
    """An exact wall clock, and a lease clock that drifts and may stop during a freeze."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rate = world.random.choice((1 - DRIFT, 1 + DRIFT))
        self.stopped_for = 0.0

    def now(self) -> Instant:
        return Instant((self._world.now - self.stopped_for) * self._rate, self._world.now)

    def waited(self, since: Instant) -> float:
        return self.now().lease - since.lease

    def age(self, since: Instant) -> float:
        """Return the elapsed time. The wall clock is slowed by `DRIFT` so that it cannot hide a missing margin."""
        by_wall = (self._world.now - since.wall) * (1 - DRIFT) if self._world.on("age_by_wall") else 0.0
        return max(self.waited(since), by_wall)


class GroupTime:
    """An instance's estimate of the group time, based on replies. It errs on the early side."""

    def __init__(self, world: World, clocks: Clocks) -> None:
        self._on, self._clocks = world.on, clocks
        self._arrived: Instant | None = None
        self._last_skew = 0.0  # skew of the replica's last row at the last reply
        self.reading = Reading()
        self.asked = Instant(-1.0, -1.0)  # send time of the statement that produced `reading`
        self.skew = 0.0  # for the next row

    def is_recent(self) -> bool:
        return self._arrived is not None and self._clocks.age(self._arrived) < RECENT

    def estimate(self) -> float:
        assert self._arrived is not None
        return self.reading.database - self.skew + self._clocks.waited(self._arrived) / (1 + DRIFT)

    def learn(self, clock: float, sent: Instant, last: Row) -> None:
        """Update the estimate from a statement sent at `sent`, which returned `clock` and the `last` row."""
        is_running = self.is_recent() and last.skew == self._last_skew
        before, skew = (self.reading, self.skew) if is_running else (last.reading, last.skew)
        step = (clock - before.database) - max(0.0, sent.wall - before.wall)
        if step > STEP and self._on("step" if is_running else "step_when_new"):
            skew += step
        if step < -STEP and is_running and not self._on("never_catch_up"):
            skew += step
        elif self._on("never_catch_up"):
            skew = max(skew, last.skew)
        self.skew = min(skew, clock - last.time)  # the group's time never goes back
        self.asked, self._arrived, self._last_skew = sent, self._clocks.now(), last.skew
        self.reading = Reading(clock, self._arrived.wall)
