"""Measures the accuracy of the memory limit.

First compares how many values of each size fit in tenure and in redis-server. Then measures RSS growth in a full
three-member cache, as value sizes drift and one key in fifty stays hot. "Store" is a member's shared memory; "process"
also includes the interpreter and recent log entries.
"""

import contextlib
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import options
import redis
from django_cache import start_redis

from tenure.engine._network.ports import free_ports

# Value sizes: round numbers, and sizes just below a power of two (best for Redis's allocator).
SIZES = (100, 250, 1000, 1018, 2040, 4090, 10_000, 65_530, 135_000, 262_130, 530_000, 1_048_560, 1_100_000, 4_000_000)
DRIFTS = ((100, 1000), (1000, 100), (2000, 15_000), (20_000, 1_000_000), (2000, 2000))  # the last is a control
PARTS = 8  # the cache is refilled in this many steps; hot keys are read after each


def start_group(stack: contextlib.ExitStack, size: int) -> dict[int, redis.Redis]:
    """Start a group and return its clients keyed by member pid, leader first."""
    folder, ports, clients = stack.enter_context(tempfile.TemporaryDirectory()), free_ports(2 * size), {}
    command = [sys.executable, "-m", "tenure", "serve", "--cluster", "cache", "--set", 'fsync="never"']
    command += [f"--member={n + 1}=127.0.0.1:{ports[size + n]},redis=127.0.0.1:{ports[n]}" for n in range(size)]
    for n in range(size):
        own = [*command, "--id", str(n + 1), "--directory", f"{folder}/{n}"]
        member = stack.enter_context(subprocess.Popen(own, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        stack.callback(member.kill)
        clients[member.pid] = stack.enter_context(redis.Redis("127.0.0.1", ports[n], socket_timeout=60))
    for _ in range(600):
        with contextlib.suppress(redis.RedisError):
            if leader := {pid: one for pid, one in clients.items() if one.info()["role"] == "master"}:
                return leader | clients
        time.sleep(0.1)
    raise TimeoutError("the group has no leader after a minute")


def write(client: redis.Redis, keys: list[str], size: int) -> None:
    step = max(1, min(100, 50_000 // size))
    for first in range(0, len(keys), step):
        client.mset(dict.fromkeys(keys[first : first + step], bytes(size)))


def count_fitting(client: redis.Redis, limit: int, size: int) -> int:
    client.config_set("maxmemory", limit, "maxmemory-policy", "allkeys-lru")
    client.flushall()
    write(client, [f"page:{n:08}" for n in range(limit // (size + 30) + 2)], size)
    return client.dbsize()


def resident_kib(pid: int) -> tuple[int, int]:
    """Return the resident memory of the store and of the whole process."""
    fields = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(fields["RssShmem"].split()[0]), int(fields["VmRSS"].split()[0])


def drift(group: dict[int, redis.Redis], limit: int, sizes: list[int]) -> list[list[tuple[int, int]]]:
    """Refill the cache with values of each size, and return the members' memory usage after each refill."""
    client, hot, found = next(iter(group.values())), [], []
    client.config_set("maxmemory", limit, "maxmemory-policy", "allkeys-lru")
    for step, size in enumerate(sizes):
        count = limit // (size + 40) // PARTS + 1
        for part in range(PARTS):
            keys = [f"{step}:{n}" for n in range(part * count, (part + 1) * count)]
            write(client, keys, size)
            hot += keys[-part * count % 50 :: 50]
            for first in range(0, len(hot), 1000):
                client.touch(*hot[first : first + 1000])
                client.object("idletime", hot[first])  # drains the member's access log before it overflows
        time.sleep(limit / 50e6)  # let any running snapshot finish
        found.append([resident_kib(pid) for pid in group])
    return found


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--no-drift", action="store_true", help="leave out the sizes that drift, which take minutes")
    given = parser.parse_args()
    is_quick = given.quick
    limit, steps = (4 << 20, 2) if is_quick else (64 << 20, 12)
    print("    bytes   tenure    Redis  ratio")
    with contextlib.ExitStack() as stack:
        url = start_redis(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        clients = [*start_group(stack, 1).values(), stack.enter_context(redis.Redis.from_url(url))]
        for size in (1000, 135_000) if is_quick else SIZES:
            ours, theirs = (count_fitting(client, limit, size) for client in clients)
            print(f"{size:9} {ours:8} {theirs:8} {ours / theirs:6.2f}", flush=True)
    if given.no_drift:
        return
    print("\nhighest resident memory against the first, on the leader and on the followers")
    for first, last in DRIFTS[2:3] if is_quick else DRIFTS:
        sizes = [round(first * (last / first) ** (step / (steps - 1))) for step in range(steps)]
        with contextlib.ExitStack() as stack:
            found = drift(start_group(stack, 3), limit, sizes)
        for which, name in enumerate(("store", "process")):
            ratios = [max(one[which] for one in member) / member[0][which] for member in zip(*found, strict=True)]
            print(f"{first:6} to {last:7} bytes, {name:8}", *(f"{ratio:5.2f}" for ratio in ratios), flush=True)


if __name__ == "__main__":
    main()
