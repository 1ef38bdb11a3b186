"""The former place of `tests/harness/wall_clocks.py`."""

from tests.harness.wall_clocks import WallClock

__all__ = ["WallClock"]
