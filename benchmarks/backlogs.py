"""Measures how expiring a million keys or fields, or trimming a long collection, affects a three-member group.

One client sends commands to the leader sequentially. Each row compares p99 latency during the cleanup with p99
latency just before the items expired.
"""

import contextlib
import statistics
import tempfile
import time
lazy from collections.abc import Iterator

import options
import redis
from resp import Process

from tenure.engine._network.ports import reserved_ports

CHUNK = 5000
GOAL = 3
COMMANDS = ("GET stays", "HGET hash stays", "SCAN 0 COUNT 10", "SET other 1")
BACKLOGS = {
    "keys": "'SET', 'key:' .. name, 1, 'PXAT', ARGV[3] - i % 100",
    "fields": "'HSETEX', 'hash', 'PXAT', ARGV[3] - i % 100, 'FIELDS', 1, name, 1",
}
TRIMS = {
    "LTRIM long -100 -1": "'RPUSH', 'long', name",
    "ZREMRANGEBYRANK long 0 -101": "'ZADD', 'long', i, name",
    "XTRIM long MAXLEN 100": "'XADD', 'long', '*', 'name', name",
}


@contextlib.contextmanager
def group() -> Iterator[tuple[Process, redis.Redis]]:
    """Start three members. Yield the leader and a client connected to it."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        ports = dict(enumerate(stack.enter_context(reserved_ports(3)), 1))
        members = []
        for number in ports:
            members.append(Process(directory=f"{folder}/{number}", id=number, ports=ports, fsync=True, io_threads=0))
            stack.callback(members[-1].close)
        for member in members:  # all log formats are enabled only if every voter is up at the first write
            redis.Redis(port=member.port).get("stays")
        leader = next(member for member in members if member.ask()["leads"])
        yield leader, stack.enter_context(redis.Redis(port=leader.port))


def fill(client: redis.Redis, arguments: str, count: int, expiry_s: float = 0) -> None:
    script = f"for i = ARGV[1], ARGV[2] do local name = redis.sha1hex(i):sub(1, 16) redis.call({arguments}) end"
    for first in range(0, count, CHUNK):
        client.eval(script, 0, first, first + CHUNK - 1, int(expiry_s * 1000))


def seconds_of(client: redis.Redis, command: str) -> float:
    began = time.perf_counter()
    client.execute_command(*command.split())
    return time.perf_counter() - began


def p99_of(client: redis.Redis, seconds: float) -> list[float]:
    """Return the p99 latency of each command."""
    rounds, until = [], time.monotonic() + seconds
    while time.monotonic() < until or len(rounds) < 2:
        rounds.append([seconds_of(client, command) for command in COMMANDS])
    return [statistics.quantiles(times, n=100)[-1] for times in zip(*rounds, strict=True)]


def measure_backlog(client: redis.Redis, kind: str, count: int) -> None:
    seconds = count / 100_000
    expiry_s = time.time() + 4 * seconds + 0.5
    client.set("stays", 1)
    client.hset("hash", "stays", "1")
    fill(client, BACKLOGS[kind], count, expiry_s)
    if (spare_s := expiry_s - seconds - 0.2 - time.time()) < 0:
        print("the machine is too busy: the first items expire during the reference measurement")
    time.sleep(max(0, spare_s))
    before = p99_of(client, seconds)
    time.sleep(max(0, expiry_s - time.time()))
    for command, without, beside in zip(COMMANDS, before, p99_of(client, seconds), strict=True):
        print(f"{count} expired {kind}, {command}: {beside * 1e6:.0f} us, {beside / without:.2f} times (goal: {GOAL})")
    client.flushall()


def main() -> None:
    count = CHUNK if options.is_quick(__doc__) else 1_000_000
    with group() as (leader, client):
        term = leader.ask()["term"]
        for kind in BACKLOGS:
            measure_backlog(client, kind, count)
        for command, arguments in TRIMS.items():
            fill(client, arguments, 3 * count)
            print(f"{3 * count} elements, {command}: {seconds_of(client, command):.3f} s")
            client.flushall()
        print(f"elections: {leader.ask()['term'] - term} (goal: 0)")


if __name__ == "__main__":
    main()
