"""Exponential backoff for anything that is tried again."""


class Backoff:
    """Pauses that double from `first_s` up to `longest_s`. Not thread-safe.

    Attributes:
        failures: the number of pauses since the last `reset`.
    """

    def __init__(self, first_s: float, longest_s: float) -> None:
        self._first_s, self._longest_s = first_s, longest_s
        self.reset()

    def reset(self) -> None:
        """Start again with the shortest pause."""
        self._pause_s, self.failures = self._first_s, 0

    def next_s(self) -> float:
        """Count a failure, and return the seconds to wait before the next attempt."""
        pause_s = min(self._pause_s, self._longest_s)
        self._pause_s, self.failures = 2 * pause_s, self.failures + 1
        return pause_s
