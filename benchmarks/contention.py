"""Measures what contention costs the transactions that contend, and everybody else. Each row states its goal.

sharing       three members, behind relays that delay their traffic, each update one key with `run`; member 1 leads
bystanders    other calls over `connect`, beside eight `run`s on one key and beside eight on keys of their own
hopeless      plain writes beside a `run` that cannot win, because the keys that it lists keep expiring
crowds        many awaited `run`s on one key over `connect`, on one group and on three
instructions  uncontended calls, counted in all threads; needs valgrind

The goals of `sharing` and `instructions` compare with a release. Pass its interpreter with --beside.
"""

import asyncio
import contextlib
import itertools
import multiprocessing
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median
lazy from argparse import Namespace
lazy from collections.abc import Awaitable, Callable, Iterator
lazy from multiprocessing.connection import Connection

import deployments
import options

import tenure
from tenure.engine._opening import free_addresses
from tenure.errors import OutcomeUnknown, Timeout

IDS = (1, 2, 3)
DELAYS_MS = (0, 2, 10)
CONTENDERS = 8
COUNTED_CALLS = ("get", "set", "run", "awaited set over connect")
COUNTED_ROUNDS, CALLS_PER_ROUND = 5, 100

MIN_SHARE, MAX_WAIT_S, MIN_COMMITS_RATIO = 0.5, 1.0, 0.9
MAX_BYSTANDER_RATIO, MAX_HELD_SHARE, MAX_CROWD_RATIO, MAX_INSTRUCTIONS_RATIO = 2, 0.35, 15, 1.01


def increment(key: str, transaction: tenure.Transaction) -> None:
    transaction.increment(key)


@contextlib.contextmanager
def repeating(calls: list[Callable[[], object]]) -> Iterator[None]:
    """Repeat each call in a thread of its own."""

    def repeat(call: Callable[[], object]) -> None:
        while not has_stopped.is_set():
            call()

    has_stopped = threading.Event()
    with ThreadPoolExecutor(len(calls)) as pool:
        repeated = pool.map(repeat, calls)
        try:
            yield
        finally:
            has_stopped.set()
        list(repeated)


@contextlib.contextmanager
def member_and_client(config: tenure.Config | None = None) -> Iterator[tuple[tenure.Store, tenure.Store]]:
    with (
        tempfile.TemporaryDirectory() as directory,
        tenure.open(directory, redis="127.0.0.1:0", config=config) as member,
        tenure.connect(member.engine.redis_address, timeout=60) as client,
    ):
        yield member, client


# ------------------------------------------------------------------------------------------------------------- sharing


class Relays:
    """Forwards connections to the members, and delays each direction by `delay_s`."""

    def __init__(self) -> None:
        self.delay_s = 0.0
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def address_for(self, target: str) -> str:
        host, port = target.rsplit(":", 1)

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                far_reader, far_writer = await asyncio.open_connection(host, port)
                await asyncio.gather(self._forward(reader, far_writer), self._forward(far_reader, writer))

        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, host, 0), self._loop).result()
        return f"{host}:{server.sockets[0].getsockname()[1]}"

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 18):
                    chunks.put_nowait((time.monotonic() + self.delay_s, data))
            chunks.put_nowait((0, b""))

        receiving = asyncio.create_task(receive())
        while (chunk := await chunks.get())[1]:
            await asyncio.sleep(chunk[0] - time.monotonic())
            if not writer.is_closing():
                writer.write(chunk[1])
        writer.close()
        await receiving


async def update(store: tenure.Store, begin: float, end: float) -> tuple[int, float]:
    """Return the number of commits before `end`, and the duration of the longest call."""
    await asyncio.sleep(begin - time.monotonic())
    commits, longest_s = 0, 0.0
    while (began := time.monotonic()) < end:
        await store.aio.run(partial(increment, "hot"))
        commits += time.monotonic() < end
        longest_s = max(longest_s, time.monotonic() - began)
    return commits, longest_s


def run_member(directory: str, id: int, listen: str, members: dict[int, str], orders: Connection) -> None:
    with tenure.open(f"{directory}/{id}", cluster="shop", member_id=id, members=members, listen=listen) as store:
        if store.engine.wait_for_leader() == id != 1:
            store.engine.transfer_leadership(1)
        store.set("hot", b"0")
        orders.send(None)
        for window in iter(orders.recv, None):
            orders.send(asyncio.run(update(store, *window)))


def measure_sharing(arguments: Namespace) -> None:
    seconds, former = arguments.seconds, figures_beside(arguments, "sharing", r"(\d+) commits a second")
    relays, addresses, context = Relays(), free_addresses(IDS), multiprocessing.get_context("spawn")
    members = {id: relays.address_for(address) for id, address in addresses.items()}
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        pipes = []
        for id in IDS:
            ours, theirs = context.Pipe()
            process = context.Process(target=run_member, args=(directory, id, addresses[id], members, theirs))
            process.start()
            theirs.close()
            stack.callback(process.join)
            stack.callback(ours.send, None)
            pipes.append(ours)
        for pipe in pipes:
            pipe.recv()
        for delay_ms, former_rate in itertools.zip_longest(DELAYS_MS, former):
            relays.delay_s, begin = delay_ms / 1000, time.monotonic() + 0.2
            for pipe in pipes:
                pipe.send((begin, begin + seconds))
            commits, waits_s = zip(*(pipe.recv() for pipe in pipes), strict=True)
            rate = sum(commits) / seconds
            print(
                f"{delay_ms:2} ms: {rate:5.0f} commits a second{comparison(rate, former_rate, MIN_COMMITS_RATIO)}, "
                f"by member {commits}; least / most {min(commits) / max(*commits, 1):.2f} (goal {MIN_SHARE}); "
                f"longest call {max(waits_s):.2f} s (goal {MAX_WAIT_S})"
            )


# ---------------------------------------------------------------------------------------------------------- bystanders


async def median_latencies_s(store: tenure.Store, seconds: float) -> dict[str, float]:
    """Make the bystanders' calls alternately, at a modest rate."""

    async def compare_and_set() -> None:
        value = await store.aio.get("hot")
        await store.aio.compare_and_set("hot", value, b"%d" % (int(value) + 1))

    calls: dict[str, Callable[[], Awaitable[object]]] = {
        "increment of the busy key": lambda: store.aio.increment("hot"),
        "compare_and_set of the busy key": compare_and_set,
        "limit": lambda: store.aio.limit("user", 10**9, per=60),
        "run on another key": lambda: store.aio.run(partial(increment, "quiet")),
    }
    latencies_s: dict[str, list[float]] = {name: [] for name in calls}
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for name, call in calls.items():
            await asyncio.sleep(0.01)
            began = time.monotonic()
            await call()
            latencies_s[name].append(time.monotonic() - began)
    return {name: median(samples) for name, samples in latencies_s.items()}


def measure_bystanders(arguments: Namespace) -> None:
    def beside_runs_on(keys: list[str]) -> dict[str, float]:
        with repeating([partial(store.run, partial(increment, key)) for key in keys]):
            return asyncio.run(median_latencies_s(store, arguments.seconds))

    with deployments.opened("connect") as store:
        store.set("hot", b"0")
        usual = beside_runs_on([f"own {number}" for number in range(CONTENDERS)])
        contended = beside_runs_on(["hot"] * CONTENDERS)
    for name, latency_s in contended.items():
        print(
            f"{name}: {latency_s * 1000:.1f} ms beside contenders, {usual[name] * 1000:.1f} ms beside other writers; "
            f"ratio {latency_s / usual[name]:.2f} (goal {MAX_BYSTANDER_RATIO})"
        )


# ------------------------------------------------------------------------------------------------------------ hopeless


def held_share(store: tenure.Store, attempt_s: float, timeout_s: float, seconds: float) -> float:
    """Return the share of the time that a writer spends in calls that take longer than half an attempt."""

    def count_sessions(transaction: tenure.Transaction) -> None:
        count = sum(1 for _ in transaction.keys("sessions/"))
        time.sleep(attempt_s)
        transaction["sessions"] = b"%d" % count

    def try_to_count() -> None:
        with contextlib.suppress(Timeout, OutcomeUnknown):
            store.run(count_sessions, timeout=timeout_s)

    with store.transaction() as transaction:
        for expiry_ms in range(20, round((seconds + 1) * 1000), 20):
            transaction.set(f"sessions/{expiry_ms}", b"", px=expiry_ms)
    held_s, start = 0.0, time.monotonic()
    with repeating([try_to_count]):
        while (began := time.monotonic()) < start + seconds:
            store.set("sessions/new", b"")
            if (took_s := time.monotonic() - began) > attempt_s / 2:
                held_s += took_s
            time.sleep(0.01)
    return held_s / (began - start)


def measure_hopeless(arguments: Namespace) -> None:
    seconds = 3 * arguments.seconds
    with member_and_client() as (store, _):
        for attempt_s, timeout_s in ((0.3, seconds), (0.1, 1.0)):
            share = held_share(store, attempt_s, timeout_s, seconds)
            print(
                f"attempts of {attempt_s} s with a timeout of {timeout_s:g} s: "
                f"writes are held for {share:.0%} of the time (goal {MAX_HELD_SHARE:.0%})"
            )


# -------------------------------------------------------------------------------------------------------------- crowds


def count_timeouts(store: tenure.Store, functions: list[Callable[[tenure.Transaction], None]]) -> int:
    """Run all transactions concurrently."""

    async def has_timed_out(function: Callable[[tenure.Transaction], None]) -> bool:
        try:
            await store.aio.run(function)
        except Timeout, OutcomeUnknown:
            return True
        return False

    async def run_all() -> int:
        return sum(await asyncio.gather(*map(has_timed_out, functions)))

    return asyncio.run(run_all())


@contextlib.contextmanager
def client_of_three_groups() -> Iterator[tenure.Store]:
    addresses = free_addresses(range(2 * len(IDS)))
    peers, redis = ({id: addresses[2 * group + offset] for group, id in enumerate(IDS)} for offset in (0, 1))
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        sections = [
            f'[members.{id}]\ngroup = {group}\ndirectory = "{id}"\npeer = "{peers[id]}"\nredis = "{redis[id]}"\n'
            for group, id in enumerate(IDS)
        ]
        (settings := Path(directory, "shop.toml")).write_text('cluster = "shop"\n' + "".join(sections))
        for id in IDS:
            command = [sys.executable, "-m", "tenure", "serve", settings, "--id", str(id)]
            member = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.callback(stack.enter_context(member).terminate)
        client = stack.enter_context(tenure.connect("+".join(redis.values())))
        client.is_ready(timeout=60)
        yield client


def measure_crowds(arguments: Namespace) -> None:
    def processor_s(callers: int) -> float:
        began = time.process_time()
        count_timeouts(client, [partial(increment, "hot")] * callers)
        return time.process_time() - began

    def debit(number: int, transaction: tenure.Transaction) -> None:
        transaction.increment("account", -1)
        transaction.increment(f"payee {number}")

    few, debits = (6, 10) if arguments.quick else (60, 100)
    with member_and_client() as (_, client):
        few_s, many_s = median(processor_s(few) for _ in range(3)), processor_s(10 * few)
    print(
        f"{few} runs on one key: {few_s:.2f} s of processor time; {10 * few} runs: {many_s:.2f} s; "
        f"ratio {many_s / few_s:.1f} (goal {MAX_CROWD_RATIO})"
    )
    with client_of_three_groups() as client:
        began = time.monotonic()
        timeouts = count_timeouts(client, [partial(debit, number) for number in range(debits)])
        print(f"{debits} debits on three groups: {time.monotonic() - began:.1f} s; {timeouts} timed out (goal 0)")


# -------------------------------------------------------------------------------------------------------- instructions


def make_counted_calls() -> None:
    """Run under callgrind, which saves its counts at each call of `getloadavg`."""

    async def set_awaited(count: int) -> None:
        for _ in range(count):
            await client.aio.set("key", b"0")

    def repeat(call: Callable[[], object], count: int) -> None:
        for _ in range(count):
            call()

    # Under valgrind, a lease of the usual length would keep running out.
    patient = tenure.Config(election_timeout_s=11, promise_s=10, stall_limit_s=600, call_timeout_s=100)
    with member_and_client(patient) as (store, client), asyncio.Runner() as runner:
        rounds = [
            lambda: repeat(partial(store.get, "key"), CALLS_PER_ROUND),
            lambda: repeat(partial(store.set, "key", b"0"), CALLS_PER_ROUND),
            lambda: repeat(partial(store.run, partial(increment, "key")), CALLS_PER_ROUND),
            lambda: runner.run(set_awaited(CALLS_PER_ROUND)),
        ]
        command = ["vgdb", f"--pid={os.getpid()}", "--max-invoke-ms=0", "instrumentation", "on"]
        switch = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        while switch.poll() is None:  # valgrind only listens while its program runs
            pass
        os.getloadavg()
        for make_round in rounds:
            for _ in range(COUNTED_ROUNDS):
                make_round()
                os.getloadavg()


def measure_instructions(arguments: Namespace) -> None:
    if arguments.quick or not shutil.which("valgrind"):
        print("instructions: skipped, since counting them takes a minute and needs valgrind")
        return
    former = figures_beside(arguments, "instructions", r"(\d+) instructions")
    with tempfile.TemporaryDirectory() as directory:
        callgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes"]
        callgrind += ["--dump-before=getloadavg", f"--callgrind-out-file={directory}/counts"]
        program = [sys.executable, "-c", "import contention; contention.make_counted_calls()"]
        environment = os.environ | {"PYTHONHASHSEED": "0"}
        subprocess.run([*callgrind, *program], cwd=Path(__file__).parent, env=environment, check=True)
        dumps = sorted(Path(directory).glob("counts.*"), key=lambda path: int(path.suffix[1:]))[1:]
        totals = [int(re.findall(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[0]) for dump in dumps]
    by_call = itertools.batched(totals, COUNTED_ROUNDS, strict=True)
    for name, rounds, former_count in itertools.zip_longest(COUNTED_CALLS, by_call, former):
        count = min(rounds) / CALLS_PER_ROUND  # timers add to some rounds
        print(f"{name}: {count:.0f} instructions{comparison(count, former_count, MAX_INSTRUCTIONS_RATIO)}")


# ---------------------------------------------------------------------------------------------------------------- main


def figures_beside(arguments: Namespace, part: str, pattern: str) -> list[int]:
    """Run a part with the other release, and return the figures that match `pattern`. Empty without --beside."""
    if arguments.beside is None:
        return []
    command = [arguments.beside, __file__, "--parts", part, "--seconds", str(arguments.seconds)]
    return list(map(int, re.findall(pattern, subprocess.check_output(command, text=True))))


def comparison(figure: float, former: int | None, goal: float) -> str:
    return f" ({figure / former:.3f} times the other release's; goal {goal})" if former else ""


PARTS = {
    "sharing": measure_sharing,
    "bystanders": measure_bystanders,
    "hopeless": measure_hopeless,
    "crowds": measure_crowds,
    "instructions": measure_instructions,
}


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--seconds", type=float, default=3.0, help="the duration of each measurement")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--beside", metavar="PYTHON", help="the interpreter of another release")
    arguments = options.parse(parser, seconds=0.3)
    for part in arguments.parts:
        PARTS[part](arguments)


if __name__ == "__main__":
    main()
