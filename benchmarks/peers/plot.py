"""Plots each system's throughput on a log scale."""

from pathlib import Path
from statistics import median

from benchmarks.peers.systems import COWSQL, HASHICORP, REDIS, TENURE

STYLES = {  # (colour, marker, offset within the row)
    TENURE: ("#0072b2", "o", -0.22),
    HASHICORP: ("#e69f00", "s", 0),
    COWSQL: ("#009e73", "D", 0.22),
    REDIS: ("#cc79a7", "^", 0.22),
}
CAPTION = (
    "Calls per second; further right is faster. A mark is the median, and its line spans all rounds.\n"
    "The peers ask a majority in all rows of reads. Redis syncs, but does not wait for its replicas."
)


def draw(rows: list[dict], file: Path) -> None:
    from matplotlib.figure import Figure

    rates = [row for row in rows if row["unit"].endswith("/s")]
    figure = Figure(figsize=(10.5, 6.5), layout="constrained")
    axes = figure.subplots()
    marks = {}
    for position, row in enumerate(rates):
        if position % 2 == 0:
            axes.axhspan(position - 0.5, position + 0.5, color="#f3f3f3", zorder=0)
        for system, values in row["rounds"].items():
            colour, marker, offset = STYLES[system]
            axes.hlines(position + offset, min(values), max(values), color=colour)
            (marks[system],) = axes.plot(median(values), position + offset, marker, color=colour)
    axes.set(xscale="log", ylim=(len(rates) - 0.5, -0.5), xlabel=CAPTION)
    axes.set_yticks(range(len(rates)), [row["name"].replace("`", "") for row in rates])
    axes.xaxis.set_major_formatter("{x:,.0f}")
    axes.grid(axis="x", color="#dddddd")
    axes.spines[["top", "right"]].set_visible(False)
    figure.legend(marks.values(), marks.keys(), loc="outside upper right", ncols=len(marks), frameon=False)
    figure.savefig(file, dpi=110)
