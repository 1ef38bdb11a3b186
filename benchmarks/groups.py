"""Measures how multiple groups and Redis I/O threads affect capacity, and the cost of a sharded `get`.

Covers both one group per process and several groups per process. Everything runs on one machine, so throughput would
not be representative. Instead, this reports the CPU time of the busiest process or thread, which is the bottleneck in
a real cluster. Variants are interleaved.
"""

import contextlib
import itertools
import json
import os
import random
import socket
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock
lazy from collections.abc import Callable, Iterator

import options
import redis

import tenure
from tenure._api.groups import slot_of, slots_of
from tenure._bench.processes import Remote, close_all
from tenure.admin.host_operations import Leaders
from tenure.cli.demo.cluster import DemoCluster, Member, ask
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.engine._network.ports import reserved_ports
from tenure.errors import NotLeader
from tenure.testing import Cluster

WRITERS = 16  # threads on each host
VALUE = b"v" * 64
TIMEOUT_S = 60.0
LOADS = {  # (redis-benchmark options, thousands of requests, target ratio for the busiest process)
    "pipelined SET": ("-t set -c 48 -P 32", 200, 0.5),
    "SET of 144 clients": ("-t set -c 144", 40, 0.6),
    "GET of 144 clients": ("-t get -c 144", 60, 0.5),
}


class Host:
    """A member and its sharded store, run in a separate process."""

    def __init__(self, directory: str, id: int, addresses: dict[int, str], groups: int, io_threads: int) -> None:
        self.engine = NativeEngine(
            KeyValueMachine(),
            directory=directory,
            cluster_id="groups",
            member_id=id,
            members=addresses,
            groups=groups,
            redis="127.0.0.1:0" if groups == 1 else None,
            io_threads=io_threads,
            config=tenure.Config(call_timeout_s=TIMEOUT_S),
        )
        coordinator = ShardedCoordinator.over(self.engine)
        self.store = coordinator.kv if groups > 1 else coordinator.groups[0].kv

    def spread(self) -> int:
        """Balance leaders across hosts, and return the first group's leader."""
        leaders = Leaders(self.engine, TIMEOUT_S)
        with contextlib.suppress(NotLeader):  # this is called on non-leaders too
            leaders.spread()
        return leaders.current()[0]

    def write(self, count: int) -> None:

        def some(writer: int) -> None:
            for number in range(writer, count, WRITERS):
                self.store[b"key:%d" % number] = VALUE

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(some, range(WRITERS)))

    def processor_s(self) -> float:
        return time.process_time()

    def redis_port(self) -> str:
        return str(self.engine.redis_address).rpartition(":")[2]

    def close(self) -> None:
        self.engine.close(graceful=False)


@contextlib.contextmanager
def three_hosts(*, groups: int = 1, io_threads: int = 0) -> Iterator[list[Remote]]:
    """Start three hosts with balanced leaders. The first group's leader is listed first."""
    with tempfile.TemporaryDirectory() as folder, reserved_ports(3) as ports:
        addresses = {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}
        hosts = {
            id: Remote(f"host-{id}", Host, f"{folder}/{id}", id, addresses, groups, io_threads) for id in addresses
        }
        try:
            leader = [host.call("spread") for host in hosts.values()][-1]
            yield [hosts[id] for id in sorted(hosts, key=lambda id: id != leader)]
        finally:
            close_all(list(hosts.values()))


def busiest_host_s(hosts: list[Remote], count: int) -> float:
    """Write on all hosts concurrently, and return the highest CPU time."""
    before = [host.call("processor_s") for host in hosts]
    for host in hosts:
        host.send("write", count)
    for host in hosts:
        host.result()
    return float(max(host.call("processor_s") - began for host, began in zip(hosts, before, strict=True)))


def thread_times_ns(pid: int) -> dict[str, int]:
    """Return the CPU time of each thread in a process."""
    times = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the thread has exited
            times[task.name] = int((task / "schedstat").read_text().split()[0])
    return times


def busiest_thread_s(leader: Remote, command: str, count: int) -> float:
    """Return the CPU time of the leader's busiest thread under 50 unpipelined clients."""
    line = ["redis-benchmark", "-h", "127.0.0.1", "-p", leader.call("redis_port"), "-t", command, "-n", str(count)]
    before = thread_times_ns(leader.pid)
    subprocess.run([*line, "-c", "50", "-r", "10000", "-d", "64", "-q"], check=True, capture_output=True)
    return max(now - before.get(thread, 0) for thread, now in thread_times_ns(leader.pid).items()) / 1e9


def compare(label: str, numerator: Callable[[], float], denominator: Callable[[], float], rounds: int) -> None:
    """Print the median ratio of two alternating measurements, and its range."""
    show(label, [numerator() / denominator() for _ in range(rounds + 1)])


def show(label: str, ratios: list[float]) -> None:
    """Print the median and range of the per-round ratios."""
    ratios = ratios[1:]  # discard the warm-up round
    print(f"{label:<62} {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})", flush=True)


def reading_s(store: tenure.KeyValue, keys: list[bytes]) -> float:
    """Return the CPU time spent reading `keys`."""
    get, began = store.get, time.thread_time()
    for _ in range(5):
        for key in keys:
            get(key)
    return time.thread_time() - began


def compare_reads(count: int, rounds: int) -> None:
    """Compare lease reads with four groups and with one."""
    with Cluster(1) as one, Cluster(1, groups=4) as four:
        plain, coordinator = one.stores[1], ShardedCoordinator.over(four.engines[1])
        for size in (8, 24, 100):
            keys = [b"%0*d" % (size, number) for number in range(count)]
            plain.set_many(dict.fromkeys(keys, VALUE))
            for group in coordinator.groups:
                group.kv.set_many({key: VALUE for key in keys if coordinator.group_of(key) is group})
            random.Random(size).shuffle(keys)
            variants = (partial(reading_s, store, keys) for store in (coordinator.kv, plain))
            compare(f"time of a get, keys of {size} bytes: 4 groups / 1", *variants, rounds=rounds)


# --------------------------------------------------------------------------------------------- one group per process


@contextlib.contextmanager
def served(groups: int, packages: str | None = None) -> Iterator[DemoCluster]:
    """Start three-member groups and wait for leaders. `packages` sets their PYTHONPATH."""
    with (
        tempfile.TemporaryDirectory() as folder,
        DemoCluster(Path(folder), rate=None, groups=groups, dynamodb=groups > 1) as cluster,
    ):
        with mock.patch.dict(os.environ, {} if packages is None else {"PYTHONPATH": packages}):
            cluster.start()
        leaders_of(cluster)
        yield cluster


def leaders_of(cluster: DemoCluster) -> list[Member]:
    """Wait until every group has a leader that the first member knows about."""
    deadline, members = time.monotonic() + TIMEOUT_S, list(cluster.members.values())
    while time.monotonic() < deadline:
        leaders = [one for one in members if ask(one) and one.leads and one.report["lease_remaining_ns"]]
        named = [group["leader"] for group in members[0].report.get("layout", {}).get("groups", ())]
        if len(leaders) == members[-1].group + 1 and named in ([], [one.id for one in leaders]):
            return leaders
        time.sleep(0.1)
    raise TimeoutError("a group has no leader")


def processor_times_s(cluster: DemoCluster, work: Callable[[], object]) -> list[float]:
    """Return each member's CPU time during `work`."""

    def times_ns() -> list[int]:
        # Compute the CPU clock id like clock_getcpuclockid(3). This clock includes threads that have exited.
        return [time.clock_gettime_ns((~one.process.pid << 3) | 2) for one in cluster.members.values() if one.process]

    before = times_ns()
    work()
    return [(now - began) / 1e9 for now, began in zip(times_ns(), before, strict=True)]


def redis_load_s(cluster: DemoCluster, load: str, count: int) -> list[float]:
    """Run redis-benchmark against the leaders, and return each member's CPU time."""
    leaders = leaders_of(cluster)
    port = (leaders[0] if len(leaders) == 1 else cluster.members[1]).redis.rpartition(":")[2]
    line = [
        "redis-benchmark",
        "-h",
        "127.0.0.1",
        "-p",
        port,
        *load.split(),
        "-n",
        str(count),
        "-r",
        "10000",
        "-d",
        "64",
    ]
    line += ["--cluster"] * (len(leaders) > 1)
    return processor_times_s(cluster, partial(subprocess.run, line, check=True, capture_output=True))


def client_of(cluster: DemoCluster) -> redis.Redis | redis.RedisCluster:
    """Return a redis-py client with default settings."""
    leaders = leaders_of(cluster)
    kind = redis.Redis if len(leaders) == 1 else redis.RedisCluster
    return kind(host="127.0.0.1", port=int(leaders[0].redis.rpartition(":")[2]))


def stored_bytes(cluster: DemoCluster, count: int) -> float:
    """Write `count` new keys, and return the largest memory increase of any leader."""

    def used_bytes() -> list[int]:
        return [one.report["store"]["used_bytes"] for one in leaders_of(cluster)]

    before = used_bytes()
    with client_of(cluster) as client, client.pipeline(transaction=False) as pipeline:
        for _ in range(count):
            pipeline.set(random.randbytes(12).hex(), 16 * VALUE)
        pipeline.execute()
    return max(now - began for now, began in zip(used_bytes(), before, strict=True))


def send_to_dynamodb(member: Member, operation: str, request: dict[str, object], rounds: int, width: int = 32) -> None:
    """Send `rounds` requests on each of `width` concurrent connections."""
    body, (host, _, port) = json.dumps(request, separators=(",", ":")), str(member.dynamodb).rpartition(":")
    head = f"POST / HTTP/1.1\r\nHost: {host}\r\nX-Amz-Target: DynamoDB_20120810.{operation}\r\n"
    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S)) for _ in range(width)]
        for _ in range(rounds):
            for link in links:  # use random keys to avoid conflicts
                own = body.replace("NEW-KEY", f"{random.randrange(10**7):07}")
                link.sendall(f"{head}Content-Length: {len(own)}\r\n\r\n{own}".encode())
            for link in links:
                answer = link.recv(1 << 16)  # the reply is small enough for one recv
                assert answer.startswith(b"HTTP/1.1 200"), answer


def compare_forwarding(cluster: DemoCluster, scale: int, rounds: int) -> None:
    """Compare requests forwarded between groups with requests sent directly to the table's group."""
    first, *_, owner = leaders = leaders_of(cluster)
    table = {"TableName": name_in(owner.group, len(leaders))}
    key = {"KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}], "BillingMode": "PAY_PER_REQUEST"}
    attributes = {"AttributeDefinitions": [{"AttributeName": "p", "AttributeType": "S"}]}
    send_to_dynamodb(owner, "CreateTable", table | key | attributes, 1, 1)
    send_to_dynamodb(owner, "PutItem", table | {"Item": {"p": {"S": "read"}, "v": {"S": VALUE.decode()}}}, 1, 1)

    def total_s(member: Member, *load: Any) -> float:
        return sum(processor_times_s(cluster, partial(send_to_dynamodb, member, *load)))

    for load, goal in (
        (("GetItem", table | {"Key": {"p": {"S": "read"}}, "ConsistentRead": True}, scale // 5), 10),
        (("PutItem", table | {"Item": {"p": {"S": "NEW-KEY"}, "v": {"S": VALUE.decode()}}}, scale // 10), 2.5),
    ):
        variants = (partial(total_s, member, *load) for member in (first, owner))
        compare(f"all processes, {load[0]}: forwarded / local (goal {goal})", *variants, rounds=rounds)


def name_in(group: int, groups: int) -> str:
    """Return a key or table name that hashes to `group`."""
    return next(name for number in itertools.count() if slot_of(name := f"name{number}") in slots_of(group, groups))


def pause_after_kill_s(cluster: DemoCluster) -> float:
    """Kill a leader, and return the time until redis-py can write to that group again."""
    *_, leader = leaders = leaders_of(cluster)
    key = name_in(leader.group, len(leaders))
    with client_of(cluster) as client:
        client.set(key, VALUE)
        began = time.monotonic()
        cluster.kill(leader)
        while time.monotonic() < began + TIMEOUT_S:
            with contextlib.suppress(redis.RedisError):
                client.set(key, VALUE)
                break
        pause_s = time.monotonic() - began
    cluster.start([leader.id])
    return pause_s


def compare_served(groups: int, scale: int, rounds: int, former: str | None) -> None:
    """Benchmark groups that run in separate processes."""
    with served(1) as one:
        with served(groups) as several:
            for name, (load, count, goal) in LOADS.items():
                pairs = [
                    [redis_load_s(each, load, count * scale) for each in (several, one)] for _ in range(rounds + 1)
                ]
                show(f"busiest process, {name}: {groups} groups / 1 (goal {goal})", [max(a) / max(b) for a, b in pairs])
                show(f"all processes, {name}: {groups} groups / 1", [sum(a) / sum(b) for a, b in pairs])
            variants = (partial(stored_bytes, each, 10 * scale) for each in (several, one))
            compare(f"a member's memory: {groups} groups / 1 (goal 0.4)", *variants, rounds=1)
            compare_forwarding(several, scale, rounds)
            pause_s, timeout_s = partial(pause_after_kill_s, several), tenure.Config().election_timeout_s
            compare("redis-py's pause after a kill / election timeout (goal 2.5)", pause_s, lambda: timeout_s, rounds)
        if former is not None:
            with served(1, former) as old:
                for name, (load, count, _) in LOADS.items():
                    pairs = [
                        [redis_load_s(each, load, count * scale) for each in (one, old)] for _ in range(2 * rounds)
                    ]
                    show(f"one group, {name}: this build / former (goal 1.02)", [sum(a) / sum(b) for a, b in pairs])


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--former", metavar="FOLDER", help="also compare one group with the build in this `src` folder")
    parser.add_argument("--only", choices=("processes", "hosts"), help="measure only this form of groups")
    given = options.parse(parser)
    rounds, scale = (1, 100) if given.quick else (5, 1000)
    if given.only != "hosts":
        compare_served(*((2, 10) if given.quick else (3, scale)), rounds, given.former)
    if given.only != "processes":
        compare_hosts(scale, rounds)


def compare_hosts(scale: int, rounds: int) -> None:
    """Benchmark multiple groups per host, and Redis I/O threads."""
    compare_reads(5 * scale, rounds)
    with three_hosts() as plain:
        with three_hosts(groups=3) as spread:
            variants = (partial(busiest_host_s, hosts, scale) for hosts in (plain, spread))
            compare("capacity for Python's writes: 3 spread groups / 1", *variants, rounds=rounds)
        with three_hosts(io_threads=2) as threaded:
            for command in ("set", "get"):
                variants = (partial(busiest_thread_s, hosts[0], command, 10 * scale) for hosts in (threaded, plain))
                compare(f"time of the busiest thread, {command.upper()}: io_threads=2 / 0", *variants, rounds=rounds)


if __name__ == "__main__":
    main()
