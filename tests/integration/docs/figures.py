"""Updates the benchmark figures in the manual. Run by `make figures` and `make peers`.

`make figures` finds each row by its first cell, and `make peers` replaces a marked part of the page. The README's table
is made from those rows, by `make reference`.
"""

import argparse
import json
import os
import platform
import re
import shutil
from pathlib import Path
from statistics import median
from typing import Any
lazy from collections.abc import Iterator, Sequence

from tenure._bench.results import GET_HEADLINE, HEADLINE

from .documents import ROOT

Rows = dict[str, list[str]]  # first cell -> remaining cells

BENCHMARKS, MORE_FIGURES = "docs/benchmarks.md", "docs/internals/figures.md"
MACHINE = re.compile(r"(?<=`make figures` measured them on ).*(?=\.$)", re.MULTILINE)
FIGURE = re.compile(r"([\d,.]+) (\S+)(?: \((.*)\))?")
SECONDS = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1.0}
CALLS = {"get": "`get`", "Redis GET": "Redis `GET`", "Lua script": "Lua script", "GetItem": "`GetItem`"}
FAILOVERS = {  # keyed by kind and metric in `benchmarks/failover.py`
    ("kill", "write_ms"): "leader killed, until the next write",
    ("stop", "write_ms"): "leader stopped with SIGTERM, pause of writes",
    ("transfer", "write_ms"): "leadership handed over, pause of writes",
    ("worker killed", "pause_ms"): (
        "a worker beside [the keeper](workers.md#the-keeper) is killed, longest pause of any process"
    ),
    ("worker exits", "pause_ms"): "such a worker exits",
    ("lock of a killed worker", "pause_ms"): "a killed worker's lock is passed on, with `release_on_death`",
    ("leading keeper killed", "pause_ms"): "a keeper that leads is killed, pause on another machine",
}  # fmt: skip
REFERENCES = {
    "skeleton": "the same messages and disk syncs without Raft",
    "time.monotonic_ns()": "`time.monotonic_ns()`",
    "ReadIndex, unpinned": "ReadIndex",
}
# ReadIndex's time depends on whether the members are pinned to cores, so its rows say that.
UNPINNED = {"ReadIndex": "ReadIndex, unpinned"}
PINNED_ROWS = ("ReadIndex p50", "ReadIndex p99")
# These references time the leader's `get` again, in other rounds. The pages give only the headline's time.
LEADERS_GET = dict.fromkeys(("kv.get()", "on its leader"), "the leader's `get`")
ROUNDS = re.compile(r"\(rounds: ([\d.]+) to ([\d.]+)\)")
PEERS_PART = re.compile(r"(?<=<!-- made by `make peers` -->\n).*?(?=<!-- until here -->)", re.DOTALL)
PEER_NAMES = {"Redis": "a Redis that syncs every write"}
RAFT_LIBRARIES = ("hashicorp/raft", "cowsql's raft")
PEER_HEADLINES = (  # the README shows each of these rows with the fastest of its peers
    ("Redis `SET` by 50 clients", (PEER_NAMES["Redis"],)),
    ("durable writes by one thread", RAFT_LIBRARIES),
    ("durable writes by 64 tasks", RAFT_LIBRARIES),
    ("ReadIndex by 64 tasks", ("hashicorp/raft",)),  # cowsql's raft has no ReadIndex
)


def cells_of(text: str) -> list[list[str]]:
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in text.splitlines() if line.startswith("| ")]


def rows_of(text: str) -> Rows:
    return {name: cells for name, *cells in cells_of(text)}


def disagreement(ratios: Sequence[float]) -> tuple[float, float] | None:
    """Return the range of the rounds' ratios if each side won some, and otherwise None.

    The lowest and the highest tenth are left out, because a rare stall must not hide a win or a loss.
    """
    outliers = len(ratios) // 10
    usual = sorted(ratios)[outliers : len(ratios) - outliers]
    return (usual[0], usual[-1]) if usual and usual[0] < 1 < usual[-1] else None


# ------------------------------------------------------------------------------------------------------- the README


def headline_rows() -> Iterator[tuple[str, ...]]:
    """Yield the README's rows, with reader-friendly labels."""
    page = (ROOT / BENCHMARKS).read_text(encoding="utf-8")
    found = rows_of((ROOT / MORE_FIGURES).read_text(encoding="utf-8")) | rows_of(page)

    def alone(meaning: str, name: str) -> tuple[str, ...]:
        return meaning, rounded(found[name][0]), "", ""

    def with_reference(meaning: str, name: str) -> tuple[str, ...]:
        ours, theirs, ratio = found[name]
        rounds = ROUNDS.search(ratio)
        spread = (float(rounds[1]), float(rounds[2])) if rounds else None
        reference = theirs if theirs in LEADERS_GET.values() else rounded(theirs)
        return meaning, rounded(ours), reference, describe_ratio(parse_ratio(ratio), parsed(ours)[1], spread)

    def ratio_only(meaning: str, name: str, reference: str) -> tuple[str, ...]:
        """Another row has such a figure, from other rounds. A second one would only show how the machine varies."""
        return meaning, "", reference, with_reference(meaning, name)[-1]

    script, by_read_index, *_ = found["Lua script, 1 ms"]
    yield with_reference("`get` on the leader, under a lease", GET_HEADLINE)
    yield alone("a lease read, which is the check without the lookup", HEADLINE)
    yield ratio_only("`get` on a follower, which by default asks the leader", "kv.get(), follower, p50", "ReadIndex")
    leaders = "the leader's `get`"
    yield ratio_only(
        '`get` on a follower with `Config(reads="everywhere")`', "kv.get(), follower with a grant", leaders
    )
    yield ratio_only("`get` over a connection, under a `read_mostly` prefix", "`get`, one group", leaders)
    yield compared(
        "a Lua script that only reads, with a delay of 1 ms each way between members",
        script,
        f"{by_read_index} (ReadIndex)",
    )
    yield with_reference("Redis `GET` by 50 clients", "Redis GET, 50 clients")
    peer_rows = cells_of(PEERS_PART.search(page)[0])
    for name, peers in PEER_HEADLINES:
        candidates = [row for row in peer_rows if row[0] == name and parsed(row[2])[2] in peers]
        yield tuple(max(candidates, key=lambda row: parsed(row[2])[0]))
        if name.startswith("Redis"):
            yield ratio_only("the same", "Redis SET, 50 clients", "stand-alone Redis")
    yield ratio_only("the latency of a durable write", "durable write p50", REFERENCES["skeleton"])
    yield alone("failover: from killing the leader to the next write", FAILOVERS["kill", "write_ms"])


def parsed(cell: str) -> tuple[float, str, str | None]:
    """Return a cell's value, unit and label. Times are converted to seconds."""
    found = FIGURE.fullmatch(cell)
    assert found, f"{cell!r} is no figure"
    return float(found[1].replace(",", "")) * SECONDS.get(found[2], 1), found[2], found[3]


def two_digits(value: float) -> str:
    value = float(f"{value:.2g}")
    return f"{value:,.0f}" if value >= 10 else f"{value:#.2g}"


def format_figure(value: float, unit: str) -> str:
    """Round a figure to two digits. A time gets the largest unit that it fills."""
    if unit in SECONDS:
        seconds = float(f"{value * SECONDS[unit]:.2g}")
        unit = max((one for one in SECONDS if seconds >= SECONDS[one]), key=SECONDS.__getitem__, default="ns")
        value = seconds / SECONDS[unit]
    return f"{two_digits(value)} {unit}"


def rounded(cell: str) -> str:
    value, unit, name = parsed(cell)
    return format_figure(value / SECONDS.get(unit, 1), unit) + (f" ({REFERENCES.get(name, name)})" if name else "")


def format_ratio(ratio: float) -> str:
    """Round a ratio to two digits. A very small one becomes a fraction, such as 1/650."""
    return f"1/{two_digits(1 / ratio)}" if 0 < ratio < 0.02 else two_digits(ratio)


def parse_ratio(cell: str) -> float:
    dividend, _, divisor = cell.split(maxsplit=1)[0].replace(",", "").partition("/")
    return float(dividend) / float(divisor or 1)


def describe_ratio(ratio: float, unit: str, spread: tuple[float, float] | None) -> str:
    """Say how fast tenure is. `ratio` and `spread` divide its value by the reference."""
    exponent = -1 if unit in SECONDS else 1
    if spread:
        low, high = sorted(end**exponent for end in spread)
        return f"{low:.2f} to {high:.2f} times as fast"
    speed = ratio**exponent
    factor = two_digits(max(speed, 1 / speed))
    if factor == "1.0":
        return f"{speed:.2f} times as fast"
    return f"{factor} times {'faster' if speed > 1 else 'slower'}"


def compared(meaning: str, ours: str, theirs: str, spread: tuple[float, float] | None = None) -> tuple[str, ...]:
    (value, unit, _), (reference, _, _) = parsed(ours), parsed(theirs)
    return meaning, rounded(ours), rounded(theirs), describe_ratio(value / reference, unit, spread)


# -------------------------------------------------------------------------------------------------------- new results


def of_bench(findings: list[dict[str, Any]]) -> Rows:
    def cells(one: dict[str, Any]) -> list[str]:
        unit = "µs" if one["unit"] == "us" else one["unit"]
        value = format_figure(one["value"], unit) + (" (pinned)" if one["name"] in PINNED_ROWS else "")
        if one["reference"] is None:
            return [value, "", ""]
        label = UNPINNED.get(one["reference_name"], one["reference_name"])
        reference = f"{format_figure(one['reference'], unit)} ({label})"
        ratio = format_ratio(one["value"] / one["reference"])
        if spread := disagreement(one["turns"]):
            ratio += f" (rounds: {spread[0]:.2f} to {spread[1]:.2f})"
        return [value, LEADERS_GET.get(one["reference_name"], reference), ratio]

    return {one["name"]: cells(one) for one in findings}


def duration(nanoseconds: float | None) -> str:
    return "" if nanoseconds is None else format_figure(nanoseconds, "ns")


def of_leases(found: dict[str, Any]) -> Rows:
    rows = {
        f"{CALLS[row['call']]}, 1 ms": [
            *(duration(row[side]["p50_ns"]) for side in ("lease", "read_index")),
            two_digits(row["read_index"]["p50_ns"] / row["lease"]["p50_ns"]),
            *(duration(row[side]["p99_ns"]) for side in ("lease", "read_index")),
        ]
        for row in found["rows"]
        if (row["load"], row["delay_ms"]) == ("one caller", 1)
    }
    *slowdowns, _ = (one["ratio"] for one in found["findings"])
    beside_writers = [row["lease"] for row in found["rows"] if row["load"] == "beside writers"]
    calls = sum(side["calls"] for side in beside_writers)
    trips = ", ".join(duration(one["p50_ns"]) for one in found["round_trips"])
    asked = found["findings"][-1]["value"] * calls / 100
    slowdown = f"{min(slowdowns):.2f} to {max(slowdowns):.2f}"
    return rows | {
        "the relay's round trip with 0, 1 and 10 ms of delay each way": [trips],
        "reading the clock, which each timing includes": [duration(found["clock_ns"])],
        "p50 under a lease at 10 ms, against no delay in the same round": [slowdown],
        "reads beside writers that send a message": [f"{asked:,.0f} of {calls:,}"],
    }


def of_failover(found: dict[str, Any]) -> Rows:
    rows = ((FAILOVERS.get((row["kind"], row["what"])), row) for row in found["rows"])
    return {name: [format_figure(row[column], "ms") for column in ("p50", "max")] for name, row in rows if name}


def of_peers(rows: list[dict[str, Any]]) -> Iterator[tuple[str, ...]]:
    """Yield a table row per workload and peer."""
    for row in rows:
        peers, unit = dict(row["rounds"]), row["unit"]
        ours = peers.pop("tenure")
        for peer, theirs in peers.items():
            yield compared(
                row["name"],
                f"{median(ours):f} {unit}",
                f"{median(theirs):f} {unit} ({PEER_NAMES.get(peer, peer)})",
                disagreement([own / other for own, other in zip(ours, theirs, strict=True)]),
            )


def peers_part(found: dict[str, Any]) -> str:
    lines = [("", "tenure", "for comparison", "tenure is"), ("---",) * 4, *of_peers(found["rows"])]
    table = "".join(f"| {' | '.join(line)} |\n" for line in lines)
    versions = ", ".join(f"{name} {version}" for name, version in found["versions"].items())
    return (
        f"\nThese figures were measured on {this_machine()}.\nVersions: {versions}.\n\n{table}\n"
        "![The rates from the table on a logarithmic scale, with the range of their rounds](images/peers.png)\n\n"
    )


def with_rows(text: str, rows: Rows) -> tuple[str, list[str]]:
    """Update the page's rows. Return the new text and the names of unmeasured rows in the updated tables."""
    kept = []

    def renew(table: re.Match[str]) -> str:
        head, rule, *lines = table[0].splitlines(keepends=True)
        old = rows_of("".join(lines))
        if not old.keys() & rows.keys():
            return table[0]
        kept.extend(name for name in old if name not in rows)
        new = {name: rows.get(name, cells) for name, cells in old.items()}
        return head + rule + "".join(f"| {' | '.join([name, *cells])} |\n" for name, cells in new.items())

    return re.sub(r"(?:^\|.*\n)+", renew, text, flags=re.MULTILINE), kept


def this_machine() -> str:
    model = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(encoding="utf-8"), re.MULTILINE)
    version = ".".join(platform.python_version_tuple()[:2])
    return f"{os.cpu_count()} virtual cores ({model[1] if model else platform.machine()}) with CPython {version}"


def results_in(folder: Path) -> Rows:
    readers = {"findings.json": of_bench, "leases.json": of_leases, "failover.json": of_failover}
    rows: Rows = {}
    for name, read in readers.items():
        rows |= read(json.loads((folder / name).read_text(encoding="utf-8")))
    return rows


def write_peers(folder: Path) -> None:
    page, part = ROOT / BENCHMARKS, peers_part(json.loads((folder / "peers.json").read_text(encoding="utf-8")))
    text, replaced = PEERS_PART.subn(lambda _: part, page.read_text(encoding="utf-8"))
    assert replaced == 1, f"{BENCHMARKS} must mark one part for `make peers`"
    shutil.copy(folder / "peers.png", page.parent / "images")
    page.write_text(text, encoding="utf-8")


def write_figures(folder: Path) -> None:
    rows = results_in(folder)
    for page in (ROOT / BENCHMARKS, ROOT / MORE_FIGURES):
        text, kept = with_rows(page.read_text(encoding="utf-8"), rows)
        page.write_text(MACHINE.sub(this_machine(), text), encoding="utf-8")
        for name in kept:
            print(f"{page.name}: {name!r} was not measured, and is still from the former machine: measure or remove it")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="where the results are")
    parser.add_argument("--peers", action="store_true", help="the results are those of `make peers`")
    arguments = parser.parse_args()
    (write_peers if arguments.peers else write_figures)(arguments.folder)
