"""Compares tenure with hashicorp/raft, cowsql's raft and Redis (fsync on every write).

Each system runs as three processes on loopback, and measurements are interleaved. The run fails if any system
acknowledges writes without syncing them. The results go to peers.json and peers.png in build/peers.

Requires Debian 12 or 13 with g++, strace, redis-server and redis-tools. See docs/internals/benchmarking.md.
"""

import json
import signal
import sys
from dataclasses import asdict
from functools import partial
from statistics import median

from benchmarks import options
from benchmarks.peers import comparisons, plot, systems
from benchmarks.peers.clusters import ClusterFailed
from benchmarks.peers.syncs import NotSynced

from tenure._bench.results import number


def run_with_one_retry(comparison) -> list[comparisons.Row]:
    """Retry a failed comparison once, since a machine stall can make any system lose its leader."""
    try:
        return list(comparison())
    except ClusterFailed as error:
        print(f"{error}; repeating this comparison with new clusters", file=sys.stderr)
        return list(comparison())


def print_row(row: comparisons.Row) -> None:
    print(f"\n{row.name} ({row.unit})")
    for system, values in row.rounds.items():
        spread = f"{number(min(values))} to {number(max(values))}"
        print(f"    {system:16}{number(median(values)):>12}   ({spread})", flush=True)


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--rounds", type=int, default=10, help="rounds of each load")
    parser.add_argument("--restarts", type=int, default=5, help="restarts of each system")
    parser.add_argument("--keys", type=int, default=1_000_000, help="keys in the member that restarts")
    arguments = options.parse(parser, rounds=1, restarts=1, keys=5000)
    if min(arguments.rounds, arguments.restarts, arguments.keys) < 1:
        parser.error("--rounds, --restarts and --keys must be at least 1")
    if reason := systems.unmet_need():
        sys.exit(reason)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up the members on SIGTERM

    systems.build()
    results = {"versions": systems.versions(), "rows": []}
    for comparison in (
        partial(comparisons.writes, arguments.rounds),
        partial(comparisons.reads, arguments.rounds),
        partial(comparisons.redis_set, arguments.rounds),
        partial(comparisons.restart, arguments.restarts, arguments.keys),
    ):
        for row in run_with_one_retry(comparison):
            print_row(row)
            results["rows"].append(asdict(row))
        # Saved after each comparison, so that a later failure does not lose these results.
        (systems.BUILD / "peers.json").write_text(json.dumps(results, indent=2), encoding="utf-8")
        plot.draw(results["rows"], systems.BUILD / "peers.png")
    print(f"\nWrote peers.json and peers.png to {systems.BUILD}")


if __name__ == "__main__":
    try:
        main()
    except (ClusterFailed, NotSynced) as error:
        sys.exit(str(error))
