"""Times statements in pairs on several kinds of store, and prints a table of their times and ratios."""

import asyncio
import re
import statistics
import time

import deployments
import options

ROUND_S = 0.004


def timer(statement: str, names: dict, clock):
    """Return a coroutine function that runs `statement` a number of times, and returns the seconds for one."""
    loop = f"for _ in range(count):\n  {statement}"
    source = f"async def run(count):\n began = now()\n {loop}\n return (now() - began) / count"
    exec(source, scope := {**names, "now": clock})
    return scope["run"]


async def compare(call: str, reference: str, names: dict, rounds: int, clock) -> tuple[float, float]:
    """Return the call's median time, and the median of its ratio to the reference."""
    sides = [timer(call, names, clock), timer(reference, names, clock)]
    counts = [max(1, round(ROUND_S / min([await side(1), await side(2)]))) for side in sides]
    times = [[await side(count) for side, count in zip(sides, counts, strict=True)] for _ in range(rounds)]
    return statistics.median(own for own, _ in times), statistics.median(own / least for own, least in times)


def main(docstring: str | None, rows: dict, prepare, kinds: tuple[str, ...], clock=time.perf_counter) -> None:
    """Run a benchmark. Each row is a call and its reference; `prepare(store)` returns the names that they use."""
    parser = options.parser(docstring)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--only", default="", help="time only the rows whose name matches this regular expression")
    parser.add_argument("--kinds", nargs="+", choices=kinds, default=kinds)
    arguments = options.parse(parser, rounds=1, kinds=["leader"])
    cells: dict[str, list[str]] = {name: [] for name in rows if re.search(arguments.only, name)}
    for kind in arguments.kinds:
        with deployments.opened(kind) as store:
            names = prepare(store)
            for name, row in cells.items():
                seconds, ratio = asyncio.run(compare(*rows[name], names, arguments.rounds, clock))
                row.append(f"{seconds * 1e6:,.{2 if seconds < 1e-5 else 0}f} µs, {ratio:,.1f}")
    for line in (["time, and its ratio", *arguments.kinds], *([name, *row] for name, row in cells.items())):
        print(f"| {line[0]:32} |", *(f"{cell:>19} |" for cell in line[1:]))
