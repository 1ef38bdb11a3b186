"""Compares a tenure leader with redis-server, and measures RESP parsing on its own.

Rounds are interleaved so that noise affects both sides, and the median ratio is reported. The output includes lease
hits and misses, to show whether every GET was a lease read.

    python benchmarks/resp.py [--members 3] [--rounds 5] [--fsync] [--io-threads N]
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import options

from tenure._bench.timing import median_round
from tenure.engine._network.ports import reserved_ports

CLUSTER_ID = b"resp-benchmark--"
CASES = {
    "GET -c 50": (["-c", "50", "-t", "get"], 100_000, 0.9),
    "GET -c 50 -P 16": (["-c", "50", "-P", "16", "-t", "get"], 500_000, 0.6),
    "SET -c 50": (["-c", "50", "-t", "set"], 50_000, None),
    "SET -c 50 -P 16": (["-c", "50", "-P", "16", "-t", "set"], 200_000, None),
}


def member(arguments: dict) -> None:
    """Run a member in this process: print its Redis port, then answer status queries."""
    from tenure.config import Config
    from tenure.coordinator import KeyValueMachine
    from tenure.engine import NativeEngine

    engine = NativeEngine(
        KeyValueMachine(),
        directory=arguments["directory"],
        cluster_id=CLUSTER_ID,
        member_id=arguments["id"],
        members={int(id): f"127.0.0.1:{port}" for id, port in arguments["ports"].items()},
        config=Config(fsync="always" if arguments["fsync"] else "never"),
        redis="127.0.0.1:0",
        io_threads=arguments["io_threads"],
    )
    print(engine.redis_address.rpartition(":")[2], flush=True)
    for _ in sys.stdin:
        leads = engine.try_lease_read() is not None
        print(json.dumps({"leads": leads, "term": engine.status().term, **engine.redis_counters}), flush=True)
    engine.close()


class Process:
    def __init__(self, **arguments) -> None:
        Path(arguments["directory"]).mkdir()
        self.process = subprocess.Popen(
            [sys.executable, __file__, "--member", json.dumps(arguments)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        self.port = int(self.process.stdout.readline())

    def ask(self) -> dict:
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return json.loads(self.process.stdout.readline())

    def close(self) -> None:
        self.process.stdin.close()
        self.process.wait()


def requests_per_second(port: int, arguments: list[str], requests: float) -> float:
    done = subprocess.run(
        ["redis-benchmark", "-p", str(port), "-r", "100000", "-d", "64", "-n", f"{requests:.0f}", "--csv", *arguments],
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    return float(done.stdout.splitlines()[1].split('"')[3])


def parse_cost() -> float:
    """Return the nanoseconds to parse one pipelined GET, including Python overhead."""
    from tenure._dev.resp_driver import RequestParser

    data = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000012345\r\n" * 1000
    parser = RequestParser()
    best = float("inf")
    for _ in range(200):
        begin = time.perf_counter_ns()
        parser.feed(data)
        best = min(best, time.perf_counter_ns() - begin)
    return best / 1000


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--member")
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--fsync", action="store_true")
    parser.add_argument("--io-threads", type=int, default=0)
    given = options.parse(parser, rounds=1)
    share = 0.02 if given.quick else 1
    if given.member:
        member(json.loads(given.member))
        return
    if shutil.which("redis-benchmark") is None or shutil.which("redis-server") is None:
        sys.exit("redis-server and redis-benchmark are needed")
    print(f"parse and make Python objects of a GET: {parse_cost():.0f} ns")
    with tempfile.TemporaryDirectory() as directory, reserved_ports(given.members + 1) as (theirs, *reserved):
        ports = dict(enumerate(reserved, 1))
        common = {"ports": ports, "fsync": given.fsync, "io_threads": given.io_threads}
        members = [Process(directory=f"{directory}/{id}", id=id, **common) for id in ports]
        server = subprocess.Popen(
            ["redis-server", "--bind", "127.0.0.1", "--port", str(theirs), "--save", "", "--appendonly", "no"],
            stdout=subprocess.DEVNULL, cwd=directory,
        )  # fmt: skip
        try:
            while not (leaders := [m for m in members if m.ask()["leads"]]):
                time.sleep(0.05)
            for port in (leaders[0].port, theirs):
                requests_per_second(port, ["-t", "set", "-P", "16"], 200_000 * share)
            results = {name: [] for name in CASES}
            for _ in range(given.rounds):
                for name, (arguments, requests, _goal) in CASES.items():
                    pair = [
                        requests_per_second(port, arguments, requests * share) for port in (leaders[0].port, theirs)
                    ]
                    results[name].append(pair)
            for name, pairs in results.items():
                ours, his = median_round(pairs)
                ratio = ours / his
                goal = CASES[name][2]
                goal_text = "" if goal is None else f"  goal {goal}: {'met' if ratio >= goal else 'MISSED'}"
                print(f"{name:18} {ours:10.0f}/s  redis-server {his:10.0f}/s  ratio {ratio:.2f}{goal_text}")
            counts = leaders[0].ask()
            print(f"lease hits {counts['lease_hits']}, misses {counts['lease_misses']}, writes {counts['writes']}")
        finally:
            server.terminate()
            server.wait()
            for one in members:
                one.close()


if __name__ == "__main__":
    main()
