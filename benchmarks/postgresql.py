"""Compares the PostgreSQL backend with plain psycopg on the same server.

Starts its own server behind a proxy that gives a 1 ms round trip. Measurements are interleaved with their baselines.
All parts run by default.
"""

import asyncio
import contextlib
import dataclasses
import logging
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
import timeit
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Any

import options
import psycopg
from attached import report
from fence import interleaved

import tenure
from tenure._bench.processes import Remote, close_all

sys.path.insert(0, str(ROOT := Path(__file__).resolve().parents[1]))  # for importing tests.harness
lazy from collections.abc import Callable, Iterator

from tests.harness.ports import free_port
from tests.harness.postgresql_server import Server, new_name, url_of

QUICK = "--quick" in sys.argv
TURNS = 3 if QUICK else 41
LOAD_S = 0.3 if QUICK else 5.0
CROWD = 6 if QUICK else 300
TABLES_BYTES = "SELECT sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables WHERE schemaname = %s"
ONE_WAY_S = 0.0004  # proxy overhead brings the round trip to 1 ms


@dataclasses.dataclass
class Flags:
    is_new: bool = False


class Instances:
    """A process that opens the store several times."""

    def __init__(self, url: str, count: int) -> None:
        logging.disable(logging.WARNING)
        self.stores = [tenure.open(url, read_mostly=["flags/"]) for _ in range(count)]

    def statements(self) -> int:
        return sum(store._backend.instance.tables.statements for store in self.stores)

    def count_for(self, seconds: float) -> int:
        return repeat_for([lambda store=store: store.increment("count") for store in self.stores], seconds)

    def keep_reading(self) -> None:
        in_thread(lambda: [store.get("flags/a", timeout=60) for store in self.stores], 0.2)

    def serve(self) -> None:
        """Make each instance read flags, check a rate limit, join an election and register a schedule."""

        async def stand(store: Any) -> None:
            async with store.aio.elected("chief"):
                await asyncio.sleep(3600)

        async def stand_all() -> None:
            await asyncio.gather(*map(stand, self.stores))

        def request() -> None:
            for store, flags in zip(self.stores, all_flags, strict=True):
                with contextlib.suppress(tenure.TenureError):
                    store.limit("requests", 10_000_000 + flags.is_new, per=60, exact=False)

        all_flags = [store.settings("flags/", Flags) for store in self.stores]
        for store in self.stores:
            store.every(10, name="report")(lambda: None)
        in_thread(lambda: asyncio.run(stand_all()), 0)
        in_thread(request, 0.5)

    def close(self) -> None:
        os._exit(0)  # the background threads never stop


class Updaters:
    """A process with several connections."""

    def __init__(self, url: str, count: int) -> None:
        self.connections = [psycopg.connect(url, autocommit=True) for _ in range(count)]

    def count_for(self, seconds: float) -> int:
        return repeat_for([lambda one=one: update(one) for one in self.connections], seconds)

    def close(self) -> None:
        for one in self.connections:
            one.close()


def in_thread(step: Callable[[], object], pause_s: float) -> None:
    def repeat() -> None:
        while True:
            step()
            time.sleep(pause_s)

    threading.Thread(target=repeat, daemon=True).start()


def repeat_for(steps: list[Callable[[], object]], seconds: float) -> int:
    def repeat(step: Callable[[], object]) -> int:
        count = 0
        while time.monotonic() < end:
            step()
            count += 1
        return count

    end = time.monotonic() + seconds
    with ThreadPoolExecutor(len(steps)) as pool:
        return sum(pool.map(repeat, steps))


def update(connection: psycopg.Connection) -> object:
    return connection.execute("UPDATE plain SET count = count + 1 WHERE key = %s RETURNING count", ["a"]).fetchone()


def each_s(step: Callable[[], object], count: int) -> Callable[[], float]:
    return lambda: median(timeit.repeat(step, number=1, repeat=count))


@contextlib.contextmanager
def processes(kind: type, url: str, *counts: int) -> Iterator[list[Remote]]:
    started = [Remote(kind.__name__, kind, url, count) for count in counts]
    try:
        yield started
    finally:
        close_all(started)


def together(remotes: list[Remote], name: str, *arguments: object) -> list[Any]:
    with ThreadPoolExecutor(len(remotes)) as pool:
        return list(pool.map(lambda one: one.call(name, *arguments, timeout_s=300), remotes))


def named(url: str) -> str:
    return f"{url}&name={new_name()}"


def reads(server: Server, url: str) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        tenure.open(folder) as leader,
        tenure.open(named(url), read_mostly=["flags/"]) as store,
    ):
        for one in (leader, store):
            one.set_many({f"flags/{number}": b"true" for number in range(1000)})
        while store.get("flags/1") and not store._backend.prefix_leases.covers(b"flags/"):
            time.sleep(0.05)

        def ns(on: Any, arguments: str) -> Callable[[], float]:
            return lambda: (
                median(timeit.repeat(f"get('flags/1'{arguments})", globals={"get": on.get}, number=200, repeat=20))
                * 5e6
            )

        found = interleaved(
            {"leader": ns(leader, ""), "leased": ns(store, ""), "aged": ns(store, ", max_age=1")}, 5 * TURNS
        )
        for name, label in (("aged", "read with max_age"), ("leased", "read under a prefix lease")):
            report(
                label,
                found[name] / found["leader"],
                "times",
                1.3,
                f"{found[name]:.0f} ns, on a leader {found['leader']:.0f} ns",
            )


def calls(server: Server, url: str) -> None:
    with tenure.open(named(url)) as store, psycopg.connect(url, autocommit=True) as connection:
        steps = {
            "get": lambda: store.get("count"),
            "SELECT": lambda: connection.execute("SELECT count FROM plain WHERE key = %s", ["a"]).fetchone(),
            "increment": lambda: store.increment("count"),
            "UPDATE": lambda: update(connection),
        }
        found = interleaved({name: each_s(step, 20) for name, step in steps.items()}, TURNS)
        for ours, theirs in (("get", "SELECT"), ("increment", "UPDATE")):
            detail = f"{found[ours] * 1e3:.2f} ms against {found[theirs] * 1e3:.2f} ms"
            report(f"{ours} against {theirs}", found[ours] / found[theirs], "times", 1.4, detail)


def contention(server: Server, url: str) -> None:
    server.set("commit_siblings", 0)
    server.set("commit_delay", 2000)
    with processes(Instances, named(url), 8, 8) as ours, processes(Updaters, url, 8, 8) as theirs:
        sides = {"ours": ours, "theirs": theirs}
        rates = interleaved(
            {
                name: lambda side=side: sum(together(side, "count_for", LOAD_S / 2)) * 2 / LOAD_S
                for name, side in sides.items()
            },
            3,
        )
    detail = f"{rates['ours']:.0f} increments a second against {rates['theirs']:.0f}"
    report("time per write, 16 on one counter", rates["theirs"] / rates["ours"], "times", 1 / 1.5, detail)
    for count in (2, 8) if QUICK else (4, 16, 64):
        with processes(Instances, named(url), count // 2, count // 2) as ours:
            before, writes = sum(together(ours, "statements")), sum(together(ours, "count_for", LOAD_S))
            statements = sum(together(ours, "statements")) - before
        report(
            f"statements per write, {count} instances",
            statements / writes,
            "",
            3,
            f"{writes / LOAD_S:.0f} writes a second",
        )
    server.set("commit_delay", 0)


def prefixes(server: Server, url: str) -> None:
    def first_write_s(readers: int) -> float:
        with (
            processes(Instances, store_url := named(server.url), *[readers // 3] * 3) as three,
            tenure.open(store_url) as store,
        ):
            together(three, "keep_reading")
            times = []
            for _ in range(1 if QUICK else 5):
                while (
                    not store.get("other")
                    and "1 leased" not in dict(store._backend.monitor.overview().facts)["Prefixes"]
                ):
                    time.sleep(0.1)
                os.kill(three[0].pid, signal.SIGSTOP)
                times.append(timeit.timeit(lambda: store.set("flags/a", b"true"), number=1))
                os.kill(three[0].pid, signal.SIGCONT)
            return median(times)

    few, many = first_write_s(3), first_write_s(CROWD)
    report(f"first write, {CROWD} readers against 3", many / few, "times", 1.1, f"{many:.3f} s against {few:.3f} s")


def locks(server: Server, url: str) -> None:
    def passing_s(take: list[Callable[[], object]], give: list[Callable[[], object]]) -> float:
        def wait() -> float:
            take[1]()
            at = time.perf_counter()
            give[1]()
            return at

        take[0]()
        taken = pool.submit(wait)
        time.sleep(0.01 + next(waits) * 0.0371 % 0.08)
        began = time.perf_counter()
        give[0]()
        return taken.result() - began

    waits = iter(range(10**6))
    with contextlib.ExitStack() as stack:
        pool, store_url = stack.enter_context(ThreadPoolExecutor(1)), named(url)
        ours = [stack.enter_context(tenure.open(store_url)).lock("door") for _ in range(2)]
        theirs = [stack.enter_context(psycopg.connect(url, autocommit=True)) for _ in range(2)]
        advisory = [
            [lambda one=one, call=call: one.execute(f"SELECT pg_advisory_{call}(1)") for one in theirs]
            for call in ("lock", "unlock")
        ]
        found = interleaved(
            {
                "ours": lambda: passing_s([one.acquire for one in ours], [one.release for one in ours]),
                "theirs": lambda: passing_s(*advisory),
            },
            TURNS,
        )
    detail = f"{found['ours'] * 1e3:.2f} ms against {found['theirs'] * 1e3:.2f} ms"
    report("a lock passes, against an advisory", found["ours"] / found["theirs"], "times", 4, detail)


def opening(server: Server, url: str) -> None:
    def open_s(store_url: str) -> float:
        began = time.perf_counter()
        with tenure.open(store_url) as store:
            assert store.get("key:000000001")
            return time.perf_counter() - began

    store_urls = {count: named(url) for count in ((1000, 10_000) if QUICK else (100_000, 1_000_000))}
    for count, store_url in store_urls.items():
        with tenure.open(store_url.replace(url, server.url)) as store:
            for first in range(0, count, 1000):
                store.set_many({f"key:{number:09}": b"a value of 20 bytes." for number in range(first, first + 1000)})
    few, many = interleaved(
        {str(count): lambda store_url=store_url: open_s(store_url) for count, store_url in store_urls.items()}, 3
    ).values()
    report(f"open with {max(store_urls):,} keys, a tenth", many / few, "times", 10, f"{many:.2f} s against {few:.2f} s")


def processor_s(first: int) -> float:
    """Return the CPU time of a process and its children, including exited ones."""
    ticks = 0
    for pid in [first, *Path(f"/proc/{first}/task/{first}/children").read_text().split()]:
        with contextlib.suppress(OSError):
            ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def crowd(server: Server, url: str) -> None:
    """Measure server CPU usage with many instances. Underestimates it if all cores are busy."""

    def totals() -> list[float]:
        statements = sum(together(three, "statements"))
        return [
            time.monotonic(),
            statements,
            processor_s(server.process.pid),
            sum(processor_s(one.pid) for one in three),
        ]

    with processes(Instances, named(server.url), *[CROWD // 3] * 3) as three:
        together(three, "serve")
        time.sleep(12 * LOAD_S)  # wait for polling to back off
        before = totals()
        time.sleep(6 * LOAD_S)
        seconds, statements, server_s, instances_s = (now - then for now, then in zip(totals(), before, strict=True))
    detail = f"{statements / seconds:.0f} statements a second; the instances take {instances_s / seconds:.2f} cores"
    report(f"the server under {CROWD} instances", server_s / seconds, "cores", 1, detail)


def growth(server: Server, url: str) -> None:
    """Measure table growth at the store's intended write rate, which gives autovacuum time to run."""
    writes, sizes = 300 if QUICK else 100_000, []
    with tenure.open(store_url := named(server.url)) as store, tenure.open(store_url) as other:
        began = time.monotonic()
        for number in range(1, writes + 1):
            (store if number % 10 else other).set(f"key:{number % 1000}", b"%100d" % number)
            time.sleep(max(0, began + number / 300 - time.monotonic()))
            if number % (writes // 10) == 0:
                sizes.append(int(server.sql(TABLES_BYTES, f"tenure_{store_url.rpartition('=')[2]}")[0][0]) / 1e6)
    print(f"megabytes during {writes:,} writes:", " ".join(f"{one:.1f}" for one in sizes))


PARTS = {one.__name__: one for one in (reads, calls, contention, prefixes, locks, opening, crowd, growth)}


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    with Server(max_connections=CROWD + 100, shared_buffers="128MB") as server:
        server.sql(
            "SET ROLE app; CREATE TABLE plain (key text PRIMARY KEY, count bigint); INSERT INTO plain VALUES ('a', 0)"
        )
        command = [
            sys.executable,
            "-m",
            "tests.harness.postgresql_proxy",
            str(port := free_port()),
            str(server.port),
            str(ONE_WAY_S),
        ]
        with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as relay:
            relay.stdout.readline()
            for name in parser.parse_args().parts or PARTS:
                PARTS[name](server, url_of(port))


if __name__ == "__main__":
    main()
