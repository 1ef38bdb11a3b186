"""Do several groups, or threads for Redis clients, raise a cluster's capacity? And what does a sharded `get` cost?

Three hosts are processes of this machine, so their rates say nothing about three machines. The figures are processor
time instead: that of the busiest host, or of its busiest thread, limits a real cluster. The variants alternate.
"""

from __future__ import annotations

import contextlib
import random
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import options

import tenure
from tenure._bench.processes import Remote, close_all
from tenure.admin.host_operations import Leaders
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.engine._network.ports import reserved_ports
from tenure.errors import NotLeader
from tenure.testing import Cluster

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

WRITERS = 16  # threads on each host
VALUE = b"v" * 64
TIMEOUT_S = 60.0


class Host:
    """A member with its sharded store, in a process of its own."""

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
        """Hand surplus leaders over. Returns the first group's leader."""
        leaders = Leaders(self.engine, TIMEOUT_S)
        with contextlib.suppress(NotLeader):  # every host is asked
            leaders.spread()
        return leaders.current()[0]

    def write(self, count: int) -> None:
        """Write this many keys from Python."""

        def some(writer: int) -> None:
            for number in range(writer, count, WRITERS):
                self.store[b"key:%d" % number] = VALUE

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(some, range(WRITERS)))

    def processor_s(self) -> float:
        """The processor time of this process."""
        return time.process_time()

    def redis_port(self) -> str:
        """Where Redis clients reach it."""
        return str(self.engine.redis_address).rpartition(":")[2]

    def close(self) -> None:
        """Stop at once."""
        self.engine.close(graceful=False)


@contextlib.contextmanager
def three_hosts(*, groups: int = 1, io_threads: int = 0) -> Iterator[list[Remote]]:
    """Hosts whose leaders are spread, that of the first group first."""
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
    """All hosts write at once."""
    before = [host.call("processor_s") for host in hosts]
    for host in hosts:
        host.send("write", count)
    for host in hosts:
        host.result()
    return float(max(host.call("processor_s") - began for host, began in zip(hosts, before, strict=True)))


def thread_times_ns(pid: int) -> dict[str, int]:
    """The processor time of each thread of a process."""
    return {task.name: int((task / "schedstat").read_text().split()[0]) for task in Path(f"/proc/{pid}/task").iterdir()}


def busiest_thread_s(leader: Remote, command: str, count: int) -> float:
    """Fifty clients send one command at a time to the leader."""
    line = ["redis-benchmark", "-h", "127.0.0.1", "-p", leader.call("redis_port"), "-t", command, "-n", str(count)]
    before = thread_times_ns(leader.pid)
    subprocess.run([*line, "-c", "50", "-r", "10000", "-d", "64", "-q"], check=True, capture_output=True)
    return max(now - before.get(thread, 0) for thread, now in thread_times_ns(leader.pid).items()) / 1e9


def compare(label: str, numerator: Callable[[], float], denominator: Callable[[], float], rounds: int) -> None:
    """Print the median ratio of two alternating measurements, and its range."""
    ratios = [numerator() / denominator() for _ in range(rounds + 1)][1:]  # the first round warms up
    print(f"{label:<62} {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})", flush=True)


def reading_s(store: tenure.KeyValue, keys: list[bytes]) -> float:
    """The processor time for reading these keys."""
    get, began = store.get, time.thread_time()
    for _ in range(5):
        for key in keys:
            get(key)
    return time.thread_time() - began


def compare_reads(count: int, rounds: int) -> None:
    """A `get` under the lease, over four groups and over one."""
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


def main() -> None:
    """Print the ratios."""
    is_quick = options.is_quick(__doc__)
    rounds, scale = (1, 100) if is_quick else (5, 1000)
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
