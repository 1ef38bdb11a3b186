"""Sends the same calls alternately to two clusters, one using lease reads and the other ReadIndex.

Every round measures all rows of the results table, so that changes in the machine's speed affect them equally.
"""

import contextlib
import tempfile
import time
from array import array
from pathlib import Path
from statistics import median
from typing import NamedTuple
lazy from collections.abc import Callable

from tenure._bench.leases import timeline
from tenure._bench.leases.clients import Clients
from tenure._bench.leases.cluster import CALLS, GET, Cluster, missing_extra_hint
from tenure._bench.leases.loads import Load
from tenure._bench.leases.results import Comparison, Row
from tenure._bench.processes import Remote
from tenure._bench.timing import measure_clock_cost_ns
lazy from tenure._bench.leases.results import Side

DELAYS_MS = (0, 1, 10)
# Each caller reads every 64 ms and each writer writes every 32 ms, so round trips of 20 ms cause no backlog.
ONE_CALLER = Load("one caller")
MANY_CALLERS = Load("64 callers", callers=64, rate=1000)
CALLERS_WITH_WRITERS = MANY_CALLERS._replace(name="beside writers", has_writers=True)
WRITERS = Load("writers", callers=16, rate=500)
# The network delays to test for each load. One is enough for `MANY_CALLERS`, which only serves as the baseline for
# `CALLERS_WITH_WRITERS`.
DELAYS_MS_BY_LOAD = {ONE_CALLER: DELAYS_MS, MANY_CALLERS: (1,), CALLERS_WITH_WRITERS: DELAYS_MS}
ROUNDS_LIMIT_S = 150.0  # a slow machine gets fewer rounds
# How many relay round trips to time after each single-caller measurement.
ROUND_TRIPS = 5


class Size(NamedTuple):
    """The number of rounds, and the duration of each measurement within a round."""

    rounds: int
    seconds: float


FULL, SHORT = Size(5, 0.5), Size(1, 0.04)


def run(size: Size, directory: Path | None, report: Callable[[str, float], None]) -> Comparison:
    """Run the latency benchmarks, then the partition test. `report` receives the next step and the fraction done."""
    began = time.monotonic()
    calls = [call for call in CALLS if missing_extra_hint(call) is None]
    rows = [
        Row(call, load, delay_ms) for load, delays in DELAYS_MS_BY_LOAD.items() for call in calls for delay_ms in delays
    ]
    round_trips = {delay_ms: array("q") for delay_ms in DELAYS_MS}
    clock_costs = []
    with contextlib.ExitStack() as stack:
        report("starting six members", 0.0)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-bench-", dir=directory)))
        readers = stack.enter_context(contextlib.closing(Remote("readers", Clients)))
        writers = stack.enter_context(contextlib.closing(Remote("writers", Clients)))
        lease = stack.enter_context(Cluster(folder, "lease"))
        read_index = stack.enter_context(Cluster(folder, "read_index"))
        for turn in range(size.rounds):
            if turn and (time.monotonic() - began) * (turn + 1) / turn > ROUNDS_LIMIT_S:
                break
            for number, row in enumerate(rows):
                done = (turn + number / len(rows)) / size.rounds
                report(f"{row.call}, {row.load.name}, {row.delay_ms} ms", 0.03 + 0.94 * done)
                sides = [(lease, row.lease), (read_index, row.read_index)]
                for cluster, side in reversed(sides) if turn % 2 else sides:
                    cluster.set_delay(row.delay_ms)
                    measure(cluster, row, side, size.seconds, readers, writers)
                if row.load is ONE_CALLER:
                    round_trips[row.delay_ms] += lease.round_trips(ROUND_TRIPS)
                    clock_costs.append(measure_clock_cost_ns())
        report("cutting off the leader", 0.97)
        wakeup_ns = median(lease.leader.call("time_nothing", MANY_CALLERS, size.seconds))
        recorded = timeline.record(lease)
    return Comparison(
        rows,
        {delay_ms: median(trips) for delay_ms, trips in round_trips.items()},
        median(clock_costs),
        wakeup_ns,
        recorded,
        skipped=list(filter(None, map(missing_extra_hint, CALLS))),
        seconds=time.monotonic() - began,
    )


def measure(cluster: Cluster, row: Row, side: Side, seconds: float, readers: Remote, writers: Remote) -> None:
    """Run one round of the row's calls against `cluster`, and add the results to `side`."""
    cluster.await_leader()
    before = cluster.leader.call("counts")
    if row.load.has_writers:
        writers.send("time", cluster.write, WRITERS, seconds)
    if row.call == GET:
        side.timings.add(cluster.leader.call("time_get", row.load, seconds))
    else:
        side.timings.add(readers.call("time", cluster.exchanges[row.call], row.load, seconds))
    if row.load.has_writers:
        side.writes += len(writers.result())
    after = cluster.leader.call("counts")
    side.rounds += after.rounds - before.rounds
    side.misses += after.misses - before.misses
