"""Measures the cost of encryption by alternating between clusters with and without a secret."""

import time
from functools import partial
from statistics import median
lazy from collections.abc import Iterator
lazy from pathlib import Path

from tenure._bench import placement
from tenure._bench.live import LiveCluster
from tenure._bench.results import finding_from_rounds, ratio_at_most
from tenure._bench.timing import alternating_rounds
lazy from tenure._bench.results import Finding

TIME_LIMIT_S = 10.0


def compare(
    plain: LiveCluster, directory: Path, *, payload_bytes: int, rounds: int, reads: int, callers: int, seconds: float
) -> Iterator[Finding]:
    """Compare ReadIndex latency and write throughput with and without a secret.

    Args:
        plain: a running cluster that does not use encryption.
        directory: where the encrypted cluster keeps its files.
        payload_bytes: the size of a written value.
        rounds: the maximum number of rounds.
        reads: ReadIndex reads per round.
        callers: the number of concurrent writers.
        seconds: the time spent writing per round.
    """
    pinning = placement.single_core(placement.available_cores(), 3)
    secure = LiveCluster(directory, payload_bytes, secret=True)

    def one_turn(cluster: LiveCluster) -> tuple[float, float]:
        pinning.apply(cluster.processes)
        latency_us = median(cluster.call_leader("compiled_reads", reads)) / 1e3
        placement.any_core(placement.available_cores(), 3).apply(cluster.processes)
        outcome = cluster.call_leader("saturate", callers, seconds)
        time.sleep(0.01)
        return latency_us, outcome["completed"] / outcome["elapsed_ns"] * 1e9

    try:
        turns = list(alternating_rounds(rounds, TIME_LIMIT_S, partial(one_turn, secure), partial(one_turn, plain)))
    finally:
        secure.close()
    latencies, rates = ([(ours[i], theirs[i]) for ours, theirs in turns] for i in range(2))
    yield finding_from_rounds(
        "ReadIndex p50, one core, encrypted", "us", latencies, "in the clear", goal=ratio_at_most(1.9)
    )
    yield finding_from_rounds(f"durable writes, {callers} callers, encrypted", "writes/s", rates, "in the clear")
