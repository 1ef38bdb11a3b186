"""Works out how many of a member's reads were served under a lease in the last minute, from its running totals."""

from tenure._process.clock import monotonic_s
from tenure.admin.host_report import sum_read_counts
lazy from tenure.engine.native import NativeEngine

__all__ = ["RecentReads"]

WINDOW_S = 60.0
SAMPLE_INTERVAL_S = 2.0


class RecentReads:
    """Keeps a minute's samples of the totals. Only one thread may call `sample`; `counts` is thread-safe."""

    def __init__(self, engine: NativeEngine) -> None:
        self._engine = engine
        self._samples = [(monotonic_s(), *self._totals())]

    def _totals(self) -> tuple[int, int]:
        python, redis = sum_read_counts(self._engine.groups)["python"], self._engine.redis_counters
        hits, misses = (0, 0) if (of_workers := self._engine._worker_read_counts) is None else of_workers()
        return (
            hits + python["hits"] + redis.get("lease_hits", 0),
            misses + python["misses"] + redis.get("lease_misses", 0),
        )

    def sample(self) -> None:
        """Record the totals, unless the last sample is recent. Call this at least every few seconds."""
        if (now := monotonic_s()) - self._samples[-1][0] >= SAMPLE_INTERVAL_S:
            kept = [sample for sample in self._samples if now - sample[0] <= WINDOW_S]
            self._samples = [*kept, (now, *self._totals())]

    def counts(self) -> dict[str, int]:
        """Return the hits and misses since the oldest sample."""
        (_, old_hits, old_misses), (hits, misses) = self._samples[0], self._totals()
        return {"hits": max(0, hits - old_hits), "misses": max(0, misses - old_misses)}
