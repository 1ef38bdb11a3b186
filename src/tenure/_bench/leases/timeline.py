"""Cuts off a leader that holds a lease, records its reads, and checks whether any were stale.

The leader reads a counter continuously while a follower increments it. A read is stale if it misses an increment that
was acknowledged before the read began.
"""

import time
from bisect import bisect_left
from dataclasses import dataclass
from typing import Any
lazy from collections.abc import Sequence

from tenure._bench.leases.cluster import wait_until
from tenure._core.clock import now_ns
lazy from tenure._bench.leases.cluster import Cluster
lazy from tenure._bench.leases.member import Read, Write

DELAY_MS = 1
MARGIN_S = 0.3  # how long to keep recording after each awaited event
ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class Timeline:
    """The reads and writes recorded around one network partition, in order. `term` is the old leader's term."""

    term: int
    cut_ns: int
    reconnected_ns: int
    reads: Sequence[Read]
    writes: Sequence[Write]

    def ms(self, instant_ns: int) -> float:
        """Convert a timestamp to milliseconds since the partition began."""
        return round((instant_ns - self.cut_ns) / 1e6, 3)

    @property
    def lease_reads(self) -> list[Read]:
        """The reads that the leader answered while it was cut off."""
        answered = (read for read in self.reads if read.value is not None)
        return [read for read in answered if self.cut_ns < read.began_ns and read.ended_ns < self.reconnected_ns]

    @property
    def stale_reads(self) -> list[Read]:
        """The reads that missed an acknowledged write."""
        instants = [write.acknowledged_ns for write in self.writes]
        return [
            read
            for read in self.reads
            if read.value is not None
            and (before := bisect_left(instants, read.began_ns))
            and read.value < self.writes[before - 1].value
        ]

    @property
    def events_ms(self) -> dict[str, float]:
        """When each event happened, in ms since the partition began. The last lease read is listed by start time."""
        first_write = next(write for write in self.writes if write.term > self.term)
        expiry_ns = max(read.lease_expiry_ns for read in self.reads if read.ended_ns < self.reconnected_ns)
        return {
            "last_lease_read": self.ms(self.lease_reads[-1].began_ns),
            "lease_end": self.ms(expiry_ns),
            "first_write": self.ms(first_write.acknowledged_ns),
            "reconnected": self.ms(self.reconnected_ns),
        }

    def as_dict(self) -> dict[str, Any]:
        """Convert to a dict for JSON."""
        return {
            "delay_ms": DELAY_MS,
            "ms_after_the_cut": self.events_ms,
            "reads": len(self.reads),
            "lease_reads_after_the_cut": len(self.lease_reads),
            "failed_reads": sum(read.value is None for read in self.reads),
            "stale_reads": len(self.stale_reads),
            "writes": len(self.writes),
        }


def record(cluster: Cluster) -> Timeline:
    """Cut the leader off until a new leader has committed a write, then reconnect the old one."""
    cluster.set_delay(DELAY_MS)
    for _ in range(ATTEMPTS):
        timeline, has_led = attempt(cluster)
        # An attempt is only unusable if the machine stalled for a whole lease period. In that case, try again.
        if has_led and timeline.lease_reads:
            return timeline
        if timeline.stale_reads:
            raise RuntimeError(f"{len(timeline.stale_reads)} reads were stale")
    raise RuntimeError(f"the leader did not serve any reads after it was cut off (tried {ATTEMPTS} times)")


def attempt(cluster: Cluster) -> tuple[Timeline, bool]:
    """Cut off member 1 once. Returns the timeline, and whether that member was still the leader when it was cut off."""
    reader, writer = cluster.leader, cluster.followers[0]

    def has_written_after(term: int) -> bool:
        return (write := writer.call("latest")) is not None and write.term > term

    def has_read_after(instant_ns: int, *, answered: bool) -> bool:
        read = reader.call("latest")
        return read is not None and read.began_ns > instant_ns and (read.value is not None or not answered)

    cluster.await_leader()
    reader.call("start_reading")
    writer.call("start_writing")
    wait_until(lambda: has_written_after(0), "a write")
    time.sleep(MARGIN_S)

    cluster.cut_off_leader()
    cut_ns = now_ns()
    term, has_led = reader.call("term"), reader.call("leads")
    wait_until(lambda: has_written_after(term) or not has_led, "a write by a new leader")
    written_ns = now_ns()
    wait_until(lambda: has_read_after(written_ns, answered=False), "a read on the former leader")
    time.sleep(MARGIN_S)

    reconnected_ns = now_ns()
    cluster.reconnect()
    wait_until(lambda: has_read_after(reconnected_ns, answered=True), "the former leader to answer again")
    time.sleep(MARGIN_S)
    return Timeline(term, cut_ns, reconnected_ns, reader.call("stop"), writer.call("stop")), has_led
