"""Benchmarks the Redis data types: reads, scripts, writes, a queue, and memory use per element.

Reads are compared with a stand-alone Redis or Valkey server. Writes are compared with tenure's own SET instead, because
the stand-alone server does not write to disk.
"""

import subprocess
import time
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
lazy from collections.abc import Callable, Iterator, Sequence

from tenure._bench import redis
from tenure._bench.live import LiveCluster
from tenure._bench.results import Finding, Goal, finding_from_rounds
from tenure._bench.suite import PAYLOAD_BYTES, Report
from tenure._bench.timing import alternating_rounds
from tenure._remote.connection import Connection

# A single round is too noisy: for the same read command, throughput ratios ranged from 0.76 to 1.30.
ROUNDS = 9
ROUNDS_LIMIT_S = 7.0  # per kind of command
READS_PER_ROUND = 30_000  # per round
WRITES_PER_ROUND = 8_000
ELEMENTS = 100_000
BATCH_SIZE = 1_000
REPLY_TIMEOUT_S = 30.0
VALUE = "x" * PAYLOAD_BYTES
SCRIPT = b"return redis.call('GET', KEYS[1]) .. redis.call('HGET', KEYS[2], 'f7')"
READ_COMMANDS = {
    "HGET": ["hget", "hash", "f7"],
    "ZRANGE of 10": ["zrange", "sorted", "0", "9"],
    "LRANGE of 10": ["lrange", "list", "0", "9"],
}
WRITE_COMMANDS = {
    "HSET": ["hset", "h:__rand_int__", "f", VALUE],
    "SADD": ["sadd", "s:__rand_int__", VALUE],
    "ZADD": ["zadd", "z:__rand_int__", "1", VALUE],
    "RPUSH": ["rpush", "l:__rand_int__", VALUE],
    "XADD": ["xadd", "x:__rand_int__", "*", "f", VALUE],
}
COLLECTIONS: dict[str, Callable[[int], list[bytes]]] = {
    "hash": lambda i: [b"f%d" % i, b"%d" % i],
    "set": lambda i: [b"m%d" % i],
    "sorted set": lambda i: [b"%d" % i, b"m%d" % i],
    "list": lambda i: [b"v%d" % i],
}
ADD_COMMANDS = {"hash": b"HSET", "set": b"SADD", "sorted set": b"ZADD", "list": b"RPUSH"}


def connect(port: int) -> Connection:
    return Connection(("127.0.0.1", port), None, None, REPLY_TIMEOUT_S)


def prepare(port: int) -> str:
    """Create the keys to read, load the script, and return its digest."""
    client = connect(port)
    client.ask([b"SET", b"string", b"x"], REPLY_TIMEOUT_S)
    client.ask([b"HSET", b"hash", *(word for i in range(20) for word in (b"f%d" % i, b"value%d" % i))], REPLY_TIMEOUT_S)
    client.ask(
        [b"ZADD", b"sorted", *(word for i in range(20) for word in (b"%d" % i, b"member%d" % i))], REPLY_TIMEOUT_S
    )
    client.ask([b"RPUSH", b"list", *(b"value%d" % i for i in range(20))], REPLY_TIMEOUT_S)
    digest: bytes = client.ask([b"SCRIPT", b"LOAD", SCRIPT], REPLY_TIMEOUT_S)
    client.close()
    return digest.decode()


def measure_rate(port: int, arguments: Sequence[str], requests: int) -> float:
    return redis.run_benchmark(port, arguments, requests, 1).rate


def compare_reads(port: int, peer: redis.Server) -> Iterator[Finding]:
    """Compare the throughput of each read command on tenure and on the stand-alone server."""
    digest = prepare(port)
    prepare(peer.port)
    commands = READ_COMMANDS | {"a script with two reads": ["evalsha", digest, "2", "string", "hash"]}
    for name, arguments in commands.items():
        sides = [partial(measure_rate, server_port, arguments, READS_PER_ROUND) for server_port in (port, peer.port)]
        yield finding_from_rounds(
            f"{name}, {redis.CLIENTS} clients",
            "requests/s",
            list(alternating_rounds(ROUNDS, ROUNDS_LIMIT_S, *sides)),
            peer.name,
            goal=Goal("ratio", ">=", 1.0),
            floor=Goal("ratio", ">=", 0.8),
        )


def compare_writes(port: int) -> Iterator[Finding]:
    """Compare each write command with SET."""
    for name, arguments in WRITE_COMMANDS.items():
        sides = [
            partial(measure_rate, port, command, WRITES_PER_ROUND)
            for command in (arguments, ["set", "k:__rand_int__", VALUE])
        ]
        yield finding_from_rounds(
            f"{name}, {redis.CLIENTS} clients",
            "requests/s",
            list(alternating_rounds(ROUNDS, ROUNDS_LIMIT_S, *sides)),
            "SET",
            goal=Goal("ratio", ">=", 0.77),
            floor=Goal("ratio", ">=", 0.5),
        )


def measure_hot_queue(port: int) -> Finding:
    """Measure the throughput of one queue, with half of the clients pushing and the rest doing blocking pops."""
    half = redis.CLIENTS // 2
    sets = measure_rate(port, ["set", "k:__rand_int__", VALUE], WRITES_PER_ROUND)
    poppers = subprocess.Popen(
        redis.benchmark_command(port, ["brpop", "queue", "0"], WRITES_PER_ROUND, 1, half),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        began = time.monotonic()
        # Push a few extra elements, because redis-benchmark may send more pops than requested.
        redis.run_benchmark(port, ["lpush", "queue", VALUE], WRITES_PER_ROUND + half, 1, half)
        poppers.wait(REPLY_TIMEOUT_S)
        took_s = time.monotonic() - began
    finally:
        poppers.kill()
        poppers.wait()
    return Finding(
        f"one queue, {half} clients push and {half} wait",
        2 * WRITES_PER_ROUND / took_s,
        "requests/s",
        reference=sets,
        reference_name="SET",
    )


def read_memory_field(port: int, field: str) -> int:
    client = redis.program("cli")
    assert client is not None, "redis-cli is not installed"
    done = subprocess.run([client, "-p", str(port), "info", "memory"], capture_output=True, text=True, check=True)
    return int(next(line for line in done.stdout.splitlines() if line.startswith(f"{field}:")).partition(":")[2])


def measure_element_bytes(port: int, field: str, kind: str) -> float:
    client = connect(port)
    before = read_memory_field(port, field)
    for first in range(0, ELEMENTS, BATCH_SIZE):
        arguments = (word for i in range(first, first + BATCH_SIZE) for word in COLLECTIONS[kind](i))
        client.ask([ADD_COMMANDS[kind], b"large " + kind.encode(), *arguments], REPLY_TIMEOUT_S)
    client.close()
    return (read_memory_field(port, field) - before) / ELEMENTS


def compare_memory(port: int, peer: redis.Server) -> Iterator[Finding]:
    """Compare the memory per element in large collections."""
    for kind in COLLECTIONS:
        yield Finding(
            f"memory of an element of a {kind}",
            measure_element_bytes(port, "used_memory_dataset", kind),
            "bytes",
            reference=measure_element_bytes(peer.port, "used_memory", kind),
            reference_name=peer.name,
        )


def run(directory: Path | None, progress: Callable[[str, float], None]) -> Report:
    """Run the comparison, which takes a minute or two. `progress` receives each step's name and the fraction done.

    Raises:
        RuntimeError: there is no server to compare with, or it did not start.
    """
    began = time.monotonic()
    if skip_reason := redis.missing():
        raise RuntimeError(skip_reason)
    report = Report()
    with TemporaryDirectory(prefix="tenure-bench-", dir=directory) as folder:
        progress("starting three members", 0.0)
        live = LiveCluster(Path(folder), PAYLOAD_BYTES)
        try:
            port: int = live.call_leader("redis_port")
            with redis.running_stand_alone(Path(folder)) as peer:
                progress("reads and scripts", 0.1)
                report.findings.extend(compare_reads(port, peer))
                progress("writes", 0.4)
                report.findings.extend(compare_writes(port))
                progress("a queue", 0.8)
                report.findings.append(measure_hot_queue(port))
                progress("memory", 0.9)
                report.findings.extend(compare_memory(port, peer))
        finally:
            live.close()
    report.seconds = time.monotonic() - began
    return report
