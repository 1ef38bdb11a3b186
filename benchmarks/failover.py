"""Measures failover time in a local cluster: `python benchmarks/failover.py --kills 50`.

Runs three `tenure serve` processes with default settings (a 1 s election timeout), and starts a writer and a reader
on each member. The scenarios are:

- SIGKILL of the leader: measures the time to the first acknowledged write, and to the first lease read on the new
  leader. Quorum reads do not count.
- SIGTERM, and `tenure transfer-leader`: measures the longest gap between acknowledged writes, and between lease reads.

With `--reads everywhere`, a read under a follower's grant counts too.

The last rows cover a service whose workers share a member; see `worker_pauses.py`.

Each trial waits until all members have caught up and any restarted member is allowed to vote again. Kills are timed
randomly relative to heartbeats.

Exits with status 1 if a target is missed, except with `--quick`.
"""

import contextlib
import json
import random
import sys
import tempfile
import time
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import options
import worker_pauses
from observers import MEMBER_DOWN_S, LeaseReader, Panel, Writer, spread

from tenure._core.clock import now_ns
from tenure.admin import AdminClient
from tenure.admin.client import ask_status
from tenure.cli.demo.cluster import DemoCluster, Member

GOALS = {  # milliseconds
    "kill": {"p50": 1150.0, "p99": 2300.0},
    "stop": {"p99": 50.0},
    "transfer": {"p99": 50.0},
    **worker_pauses.GOALS,
}
WRITERS = 3
LIMIT_S = 20.0
PROMISE_S = 1.0
AFTER_S = 0.5
GRANT_NS = 400_000_000  # upper bound on how long a follower's grant outlives the leader


class Trial:
    """Runs failover scenarios against a cluster under client load."""

    def __init__(self, cluster: DemoCluster, seed: int, reads: str) -> None:
        self.cluster = cluster
        self.grant_ns = GRANT_NS if reads == "everywhere" else 0
        self.panel = Panel(cluster)
        self.random = random.Random(seed)
        addresses = [member.redis for member in cluster.members.values()]
        self.writers = [Writer(f"writer-{i}", addresses, i) for i in range(WRITERS)]
        self.readers = {id: LeaseReader(member) for id, member in cluster.members.items()}

    def __enter__(self) -> Trial:
        self.panel.await_whole()
        for one in (*self.writers, *self.readers.values()):
            one.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        for one in (*self.writers, *self.readers.values()):
            one.close()
        self.panel.close()

    def leader(self) -> Member:
        """Wait until the cluster is healthy, then return its leader after a random delay."""
        self.panel.await_whole()
        time.sleep(self.random.uniform(0.2, 0.4))
        return self.cluster.members[self.panel.await_whole()]

    def bring_back(self, member: Member) -> None:
        self.panel.forget(member.id)
        self.cluster.start([member.id])
        time.sleep(PROMISE_S)

    # ---- crashes

    def kill(self) -> dict[str, Any]:
        old = self.leader()
        at_ns = self.cluster.kill(old)
        # Ignore replies still in flight from the killed leader. No new leader can be elected this soon.
        heard_ns = now_ns() + int(MEMBER_DOWN_S * 1e9)
        write_ns = self.first_write(heard_ns)
        read_ns, new = self.first_lease_read(heard_ns + self.grant_ns, old.id), self.successor(old)
        own_ns = [
            self.until("every client was served", partial(one.served.first_after, heard_ns)) for one in self.writers
        ]
        elected_ns, term = elected(self.cluster.members[new])
        assert elected_ns > at_ns, "served by nobody who was elected since"
        self.bring_back(old)
        return {
            "old": old.id,
            "new": new,
            "term": term,
            # use the earliest time, since a Python thread may record the election late
            "elected_ms": (min(elected_ns, write_ns, read_ns) - at_ns) / 1e6,
            "write_ms": (write_ns - at_ns) / 1e6,
            "lease_read_ms": (read_ns - at_ns) / 1e6,
            "slowest_client_ms": (max(own_ns) - at_ns) / 1e6,
        }

    def first_write(self, after_ns: int) -> int:
        def first() -> int | None:
            found = [ns for one in self.writers if (ns := one.served.first_after(after_ns)) is not None]
            return min(found, default=None)

        self.until("a write was acknowledged", first)
        time.sleep(0.01)  # let the other clients record concurrent replies
        return self.until("a write was acknowledged", first)

    def first_lease_read(self, after_ns: int, not_by: int) -> int:
        def first() -> int | None:
            found = [
                ns
                for id, one in self.readers.items()
                if id != not_by and (ns := one.served.first_after(after_ns)) is not None
            ]
            return min(found, default=None)

        return self.until("a read was served under a lease", first)

    def successor(self, old: Member) -> int:
        def leading() -> int | None:
            others = (one for one in self.cluster.members.values() if one is not old)
            return next((one.id for one in others if ask_status(one.admin)["state"] == "leader"), None)

        return self.until("another member leads", leading)

    @staticmethod
    def until(what: str, answer: Any) -> Any:
        end = time.monotonic() + LIMIT_S
        while (found := answer()) is None:
            if time.monotonic() > end:
                raise TimeoutError(f"not within {LIMIT_S:g} s: {what}")
            time.sleep(0.005)
        return found

    # ---- graceful handovers

    def stop(self) -> dict[str, Any]:
        old = self.leader()
        found = self.gaps(old, lambda: self.cluster.terminate(old))
        self.bring_back(old)
        return found

    def transfer(self) -> dict[str, Any]:
        old = self.leader()
        target = self.random.choice([id for id in self.cluster.members if id != old.id])
        admin = AdminClient([old.admin])

        def hand_over() -> int:
            at_ns = now_ns()
            admin.post("/v1/transfer-leader", {"target": target})
            return at_ns

        return self.gaps(old, hand_over)

    def gaps(self, old: Member, act: Any) -> dict[str, Any]:
        """Measure the longest service gaps around `act`, which must return its start time."""
        at_ns = act()
        took_ms = (now_ns() - at_ns) / 1e6
        read_ns, new = self.first_lease_read(at_ns, old.id), self.successor(old)
        time.sleep(AFTER_S)
        from_ns, to_ns = at_ns - 100_000_000, read_ns + 400_000_000
        writes = [one.served.between(from_ns, to_ns) for one in self.writers]
        reads = sorted(ns for one in self.readers.values() for ns in one.served.between(from_ns, to_ns))
        return {
            "old": old.id,
            "new": new,
            "took_ms": took_ms,
            "write_ms": longest_ms(sorted(ns for one in writes for ns in one), from_ns, to_ns),
            "lease_read_ms": longest_ms(reads, from_ns, to_ns),
            "slowest_client_ms": max(longest_ms(one, from_ns, to_ns) for one in writes),
        }


def longest_ms(instants: list[int], from_ns: int, to_ns: int) -> float:
    """Return the longest gap between replies, or the whole interval if there were none."""
    return max(later - earlier for earlier, later in pairwise([*(instants or [from_ns]), to_ns])) / 1e6


def elected(member: Member) -> tuple[int, int]:
    """Return the time and term of the member's latest election win."""
    report = ask_status(member.admin)
    events = [event for event in report["events"] if event["event"] == "role" and event["state"] == "leader"]
    return events[-1]["at_ns"], events[-1]["term"]


def measure(
    turns: dict[str, int], *, seed: int, directory: Path, reads: str = "lease", say: Any = print
) -> dict[str, list[dict[str, Any]]]:
    """Run the given number of trials of each scenario."""
    found: dict[str, list[dict[str, Any]]] = {kind: [] for kind in turns}
    with DemoCluster(directory, rate=None, config={"reads": reads}) as cluster:
        cluster.start()
        with Trial(cluster, seed, reads) as trial:
            for kind, count in turns.items():
                for turn in range(count):
                    one = getattr(trial, kind)()
                    found[kind].append(one)
                    told = ", ".join(f"{name} {value:.1f}" for name, value in one.items() if name.endswith("_ms"))
                    say(f"{kind} {turn + 1}/{count}: {one['old']} -> {one['new']}, {told}")
            refusals = {one._thread.name: one.refusals for one in (*trial.writers, *trial.readers.values())}
            say(f"refusals met by the clients: {json.dumps(refusals)}")
    return found


def check_goals(found: dict[str, list[dict[str, Any]]]) -> list[dict[str, Any]]:
    """Return one row per metric, with its targets and whether they were met."""
    rows = []
    for kind, turns in found.items():
        for name in ("elected_ms", "write_ms", "lease_read_ms", "slowest_client_ms", "pause_ms"):
            values = [turn[name] for turn in turns if name in turn]
            if not values:
                continue
            goals = GOALS[kind] if name in ("write_ms", "lease_read_ms", "pause_ms") else {}
            row = {"kind": kind, "what": name, **spread(values), "goals": goals}
            row["met"] = all(row[point] <= goal for point, goal in goals.items())
            rows.append(row)
    return rows


def main() -> int:
    parser = options.parser(__doc__)
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--stops", type=int, default=None, help="as many as kills if not given")
    parser.add_argument("--transfers", type=int, default=None, help="as many as kills if not given")
    parser.add_argument("--workers", type=int, default=9, help="turns of the rows about worker processes")
    parser.add_argument("--seed", type=int, default=1, help="for the moments and the targets")
    parser.add_argument("--reads", choices=["lease", "everywhere"], default="lease", help="the members' setting")
    parser.add_argument("--json", type=Path, help="write every turn and the rows here")
    parser.add_argument("--directory", type=Path, help="where the members live; a temporary folder if not given")
    arguments = options.parse(parser, kills=1, workers=1)
    turns = {"kill": arguments.kills}
    turns["stop"] = arguments.kills if arguments.stops is None else arguments.stops
    turns["transfer"] = arguments.kills if arguments.transfers is None else arguments.transfers
    with contextlib.ExitStack() as stack:
        directory = arguments.directory
        if directory is None:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-failover-")))
        directory.mkdir(parents=True, exist_ok=True)
        found = measure(turns, seed=arguments.seed, directory=directory, reads=arguments.reads)
        found |= worker_pauses.measure(arguments.workers, directory / "workers")
    rows = check_goals(found)
    print(f"{'':24} {'milliseconds':18} {'turns':>5} {'p50':>8} {'p99':>8} {'max':>8}  goals")
    for row in rows:
        goals = ", ".join(f"{point} <= {goal:g}" for point, goal in row["goals"].items())
        goal_text = "" if not goals else f"{goals}: {'met' if row['met'] else 'MISSED'}"
        print(
            f"{row['kind']:24} {row['what'][:-3]:18} {row['count']:>5} {row['p50']:>8.1f} {row['p99']:>8.1f} "
            f"{row['max']:>8.1f}  {goal_text}"
        )
    if arguments.json is not None:
        arguments.json.write_text(json.dumps({"turns": found, "rows": rows}, indent=1), encoding="utf-8")
    return 0 if arguments.quick or all(row["met"] for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
