"""Prints the lease comparison to a terminal. Requires the `cli` extra."""

from itertools import groupby
lazy from collections.abc import Iterable, Iterator, Mapping

from rich.table import Table
lazy from rich.console import Console

from tenure._bench.leases.comparison import WRITERS
from tenure._bench.plots import format_duration
from tenure._bench.results import times
lazy from tenure._bench.leases.loads import Load
lazy from tenure._bench.leases.results import Comparison, Row, Side

GLOSSARY = {
    "rounds": "how often the leader asked a quorum, for each read",
    "ratio": "ReadIndex's p50 divided by the lease's; both are from the round with the median ratio",
    "-": "too few calls for this percentile",
}


def format_cells(side: Side, median_ns: float) -> Iterator[str]:
    shown = side.percentiles_ns() | {"p50": median_ns}
    yield from ("-" if value is None else format_duration(value) for value in shown.values())
    yield f"{side.rounds / side.calls:.2g}"


def build_table(rows: Iterable[Row], round_trips_ns: Mapping[int, float]) -> Table:
    """Build the table for one load. Each row takes two lines, to fit in 80 columns."""
    table = Table(box=None, header_style="dim", padding=(0, 1, 0, 0), pad_edge=False)
    for heading in ("call", "delay", "round trip", "reads", "p50", "p99", "p99.9", "rounds", "ratio"):
        table.add_column(heading, justify="left" if heading in {"call", "reads"} else "right", no_wrap=True)
    for row in rows:
        delay = f"{row.delay_ms} ms", format_duration(round_trips_ns[row.delay_ms])
        lease_ns, read_index_ns = row.medians_ns
        table.add_row(row.call, *delay, "lease", *format_cells(row.lease, lease_ns))
        table.add_row(
            "", "", "", "read_index", *format_cells(row.read_index, read_index_ns), f"[bold]{times(row.ratio)}[/]"
        )
    return table


def format_heading(load: Load, comparison: Comparison) -> str:
    if load.rate is None:
        return f"[bold]One caller.[/] Each timing includes {format_duration(comparison.clock_ns)} for the clock."
    if load.has_writers:
        return f"[bold]The same beside writers[/], which set the Redis key {WRITERS.rate} times a second."
    return (
        f"[bold]{load.callers} callers[/] make {load.rate:,} calls a second, each timed from when it was due. "
        f"That includes {format_duration(comparison.wakeup_ns)} for waking up."
    )


def show_comparison(console: Console, comparison: Comparison) -> None:
    """Print a table for each load, and the events of the timeline."""
    for load, rows in groupby(comparison.rows, lambda row: row.load):
        console.print(
            format_heading(load, comparison), build_table(rows, comparison.round_trips_ns), "", highlight=False
        )
    for term, meaning in GLOSSARY.items():
        console.print(f"[bold]{term}[/]: {meaning}", highlight=False)
    timeline, events = comparison.timeline, comparison.timeline.events_ms
    console.print(
        f"\n[bold]The leader was cut off.[/] It answered {len(timeline.lease_reads):,} more reads from memory.",
        f"  {events['last_lease_read']:8,.1f} ms  its last lease read began",
        f"  {events['lease_end']:8,.1f} ms  its lease ended",
        f"  {events['first_write']:8,.1f} ms  the new leader's first write was acknowledged",
        f"Stale reads: {len(timeline.stale_reads):,} of {len(timeline.reads):,}.\n",
        sep="\n",
        highlight=False,
    )
