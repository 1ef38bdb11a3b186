from typing import final

@final
class Lease:
    """A right to serve reads locally until a given time on the lease clock (`tenure._core.clock.now_ns`).

    Safe to share between threads. A forked child finds every lease closed.
    """

    def __init__(self) -> None: ...
    def valid(self) -> bool:
        """Whether the lease is valid now. False if the clock cannot be read."""
    def valid_at(self, now_ns: int) -> bool:
        """Whether the lease is valid at `now_ns` on the lease clock. The expiry time is exclusive."""
    def extend(self, until_ns: int, generation: int) -> bool:
        """Move the expiry to `until_ns` (nanoseconds, rounded down to 2^20 ns) and return True.

        Changes nothing and returns False when `generation` is no longer current, the lease is closed, or its expiry
        is already at least as late. Read `generation` before asking the quorum to confirm the leadership.
        """
    def invalidate(self) -> None:
        """Withdraw the lease and advance `generation`, so that `extend` fails for any earlier generation."""
    def __call__(self) -> None: ...
    def close(self) -> None:
        """End the lease permanently: every later call finds generation 0 and no expiry. May be called repeatedly."""
    @property
    def generation(self) -> int:
        """The current generation, 1 to 2^24 - 1; 0 once closed."""
    @property
    def expiry_ns(self) -> int:
        """The expiry time on the lease clock, in nanoseconds, or 0 if there is no lease."""
    @property
    def remaining_ns(self) -> int:
        """The remaining lease time in nanoseconds, or 0 if the lease is not valid."""
