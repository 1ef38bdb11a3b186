"""Measures the linearizability checker's throughput: `python benchmarks/checker.py [--seconds N]`.

Histories come from a simulated register under low or high concurrency. "compiled" times only the search, on a buffer
of integers; "python" adds the string interning in `tenure.sim.check`; "file" adds reading JSON lines. Results are
medians of interleaved rounds.
"""

import random
import statistics
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import options

from tenure._dev.proof import linearizability as compiled
from tenure.sim import Operation, Verdict, check, read_history, write_history
from tenure.sim.linearizability import MAX_BYTES, MAX_STEPS, Interner, encode


def history(operations: int, keys: int, clients: int, think_ns: int, unknown: float, seed: int = 1) -> list[Operation]:
    """Generate a linearizable register history. Operations with unknown outcomes may take effect late or never."""
    rng = random.Random(seed)
    free_at = [rng.randrange(1000 + think_ns) for _ in range(clients)]
    planned = []
    for number in range(operations):
        client = min(range(clients), key=free_at.__getitem__)
        call = free_at[client]
        effect = call + rng.randrange(1, 500)
        ret = effect + rng.randrange(1, 500)
        free_at[client] = ret + rng.randrange(think_ns) + 1
        lost = rng.random() < unknown
        if lost:
            effect += rng.choice([0, 5000, 1 << 60])
        op = rng.choice(["get", "get", "set", "incr", "cas"])
        key = f"{'c' if op == 'incr' else 'r'}{rng.randrange(keys)}"
        if op == "get" and rng.random() < 0.3:
            key = "c" + key[1:]
        planned.append((effect, number, client, op, key, call, ret, lost))
    held: dict[str, str] = {}
    done: list[Operation | None] = [None] * operations
    for effect, number, client, op, key, call, ret, lost in sorted(planned):
        happens = effect < 1 << 60
        value: object = None
        out: object = None
        if op == "get":
            out = held.get(key)
        elif op == "set":
            value = f"v{number}"
            if happens:
                held[key] = f"v{number}"
        elif op == "incr":
            out = int(held.get(key, "0")) + 1
            if happens:
                held[key] = str(out)
        else:
            value = (held.get(key) if rng.random() < 0.7 else "other", f"v{number}")
            out = value[0] == held.get(key)
            if out and happens:
                held[key] = f"v{number}"
        done[number] = Operation(client, op, key, value, out, call, ret, "unknown" if lost else "ok")  # type: ignore[arg-type]
    return [one for one in done if one is not None]


def rounds(jobs: Sequence[tuple[str, Callable[[], Verdict]]], seconds: float) -> dict[str, float]:
    spent: dict[str, list[float]] = {name: [] for name, _ in jobs}
    end = time.perf_counter() + seconds
    while time.perf_counter() < end or not all(spent.values()):
        for name, job in jobs:
            start = time.perf_counter()
            verdict = job()
            spent[name].append(time.perf_counter() - start)
            if verdict is not Verdict.LINEARIZABLE:
                raise SystemExit(f"{name}: {verdict} on a history of a real register")
    return {name: statistics.median(times) for name, times in spent.items()}


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--seconds", type=float, default=2.0, help="per history")
    asked = options.parse(parser, seconds=0.0)
    many, fewer = (1_000, 400) if asked.quick else (50_000, 20_000)
    cases = [
        (f"low: {many} ops, 300 keys, 5 clients", history(many, 300, 5, 3000, 0.0)),
        ("low, 2 % unknown", history(many, 300, 5, 3000, 0.02)),
        (f"high: {many} ops, 10 keys, 20 clients", history(many, 10, 20, 1, 0.0)),
        ("high, 1 % unknown", history(many, 10, 20, 1, 0.01)),
        (f"very high: {fewer} ops, 1 key, 10 clients", history(fewer, 1, 10, 1, 0.0)),
    ]
    print(f"{'history':<42} {'compiled':>12} {'python':>12} {'file':>12}   operations/s   steps/op")
    with tempfile.TemporaryDirectory() as folder:
        for name, operations in cases:
            path = Path(folder) / "history.jsonl"
            write_history(path, operations)
            records = encode(operations, Interner(), {})
            times = rounds(
                [
                    ("compiled", lambda: list(Verdict)[compiled.check(records, MAX_STEPS, MAX_BYTES)[0]]),  # noqa: B023
                    ("python", lambda: check(operations).verdict),  # noqa: B023
                    ("file", lambda: check(read_history(path)).verdict),  # noqa: B023
                ],
                asked.seconds,
            )
            speed = [len(operations) / times[column] for column in ("compiled", "python", "file")]
            steps = check(operations).steps / len(operations)
            print(f"{name:<42} " + " ".join(f"{one:>12,.0f}" for one in speed) + f"   {'':<12} {steps:>10.1f}")


if __name__ == "__main__":
    main()
