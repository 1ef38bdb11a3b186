"""Plots the lease benchmark: latency against network delay, and the timeline of a partitioned leader."""

import math
from typing import Any
lazy from collections.abc import Sequence
lazy from pathlib import Path

from tenure._bench.leases.comparison import CALLERS_WITH_WRITERS, ONE_CALLER
from tenure._bench.leases.timeline import DELAY_MS
from tenure._bench.plots import (
    BARE_COLOUR,
    GRID,
    INK,
    LEASE,
    MUTED,
    READ_INDEX,
    WRITE,
    format_duration,
    label_decades,
    new_figure,
    style_axes,
)
from tenure._bench.results import times
from tenure._bench.timing import has_enough_samples, percentile
lazy from tenure._bench.leases.results import Comparison, Row
lazy from tenure._bench.leases.timeline import Timeline

STALE_COLOUR = "#d946ef"  # magenta, because red is too close to the ReadIndex colour
# The shaded band extends to p99 if there are enough samples, or else to p90. With a 20 ms round trip, a single caller
# makes too few calls for a p99.
BAND_PERCENTILES = (0.99, 0.9)


def new_titled_figure(height: float, title: str, caption: str) -> Any:
    """Create a titled figure that is `height` inches high."""
    figure = new_figure(height)
    figure.text(0.03, 1 - 0.4 / height, title, fontsize=17, fontweight="bold", color=INK)
    figure.text(0.03, 1 - 0.55 / height, caption, fontsize=9.5, color=MUTED, va="top", linespacing=1.4)
    return figure


def write_delay_plot(comparison: Comparison, path: Path) -> None:
    """Draw two panels per call: one caller on top, and many callers with concurrent writers below."""
    trips = ", ".join(map(format_duration, comparison.round_trips_ns.values()))
    figure = new_titled_figure(
        8.0,
        "What a lease saves, as the members move apart",
        "A line is the median of all calls, and a band reaches up to the percentile on the left. "
        "A number is the ratio in the median round.\n"
        f"Messages pass a relay, with round trips of {trips}. "
        f"A timing includes {format_duration(comparison.clock_ns)} for the clock;\n"
        f"with 64 callers it begins when the call was due, "
        f"and includes {format_duration(comparison.wakeup_ns)} for waking up.",
    )
    calls = list(dict.fromkeys(row.call for row in comparison.rows))
    panels = figure.subplots(2, len(calls), sharex=True, sharey="row", squeeze=False)
    figure.subplots_adjust(left=0.1, right=0.98, top=0.81, bottom=0.08, hspace=0.12, wspace=0.08)
    labels = ("one caller", f"{CALLERS_WITH_WRITERS.callers} callers beside writers")
    for line, load, label in zip(panels, (ONE_CALLER, CALLERS_WITH_WRITERS), labels, strict=True):
        rows = [row for row in comparison.rows if row.load == load]
        sides = [side for row in rows for side in (row.lease, row.read_index)]
        low = math.floor(math.log10(min(min(percentiles_of(row, 0.5)) for row in rows)))
        band = next(
            (
                fraction
                for fraction in BAND_PERCENTILES
                if all(has_enough_samples(side.calls, fraction) for side in sides)
            ),
            0.5,
        )
        high = math.ceil(math.log10(max(max(percentiles_of(row, band)) for row in rows)))
        for axes, call in zip(line, calls, strict=True):
            draw_panel(axes, [row for row in rows if row.call == call], band)
        line[0].set_ylim(10.0**low, 10.0**high)
        line[0].set_ylabel(
            f"{label}, to p{100 * band:.0f}" if band in BAND_PERCENTILES else label,
            color=INK,
            fontsize=10.5,
            fontweight="bold",
        )
        label_decades(line[0].yaxis, low, high)
    for axes, call in zip(panels[0], calls, strict=True):
        axes.set_title(call, fontsize=11, fontweight="bold", color=INK)
    figure.legend(*panels[0][0].get_legend_handles_labels(), loc="upper right", frameon=False, ncols=2, fontsize=10.5)
    figure.supxlabel("delay between the members, each way", color=MUTED, fontsize=10)
    figure.savefig(path)


def percentiles_of(row: Row, fraction: float) -> list[float]:
    """Return a percentile over all rounds, for lease reads and for ReadIndex.

    Using only the median round would be misleading. Each row can have a different median round, so changes in the
    machine's speed would look like an effect of the delay.
    """
    return [percentile(sorted(side.timings.all()), fraction) for side in (row.lease, row.read_index)]


def draw_panel(axes: Any, rows: Sequence[Row], band: float) -> None:
    x = range(len(rows))
    axes.set_yscale("log")
    of_lease, of_read_index = zip(*(percentiles_of(row, 0.5) for row in rows), strict=True)
    lease_tops, read_index_tops = zip(*(percentiles_of(row, band) for row in rows), strict=True)
    for name, colour, medians, tops in (
        ("ReadIndex", READ_INDEX, of_read_index, read_index_tops),
        ("lease", LEASE, of_lease, lease_tops),
    ):
        axes.fill_between(x, medians, tops, color=colour, alpha=0.13, linewidth=0)
        axes.plot(x, medians, color=colour, linewidth=2, marker="o", markersize=5, label=name)
    for at, row in enumerate(rows):
        axes.annotate(
            f"{times(row.ratio)}\N{MULTIPLICATION SIGN}", (at, of_read_index[at]), xytext=(-3, 10),
            textcoords="offset points", ha="center", fontsize=9.5, fontweight="bold", color=INK,
        )  # fmt: skip
    axes.set_xticks(x, [f"{row.delay_ms} ms" for row in rows])
    axes.set_xlim(-0.4, len(rows) - 0.6)
    axes.grid(axis="y", color=GRID, linewidth=0.8)
    style_axes(axes)


def write_timeline_plot(timeline: Timeline, path: Path) -> None:
    """Draw a timeline with three rows: the leader's reads, its lease, and the group's writes."""
    events, stale, ms = timeline.events_ms, timeline.stale_reads, timeline.ms
    figure = new_titled_figure(
        4.8,
        "A leader is cut off",
        "It answers from memory until its lease ends. The others elect a new leader only after that.\n"
        f"Stale reads: {len(stale):,} of {len(timeline.reads):,}. The delay between the members is {DELAY_MS} ms.",
    )
    axes = figure.subplots()
    figure.subplots_adjust(left=0.16, right=0.98, top=0.76, bottom=0.12)
    answered = [read for read in timeline.reads if read.value is not None]
    start, end = ms(timeline.reads[0].began_ns), ms(timeline.reads[-1].ended_ns)
    for lane, colour, instants in (
        (2, LEASE, [read.began_ns for read in answered if read.ended_ns < timeline.reconnected_ns]),
        (2, READ_INDEX, [read.ended_ns for read in answered if read.ended_ns >= timeline.reconnected_ns]),
        (2, STALE_COLOUR, [read.began_ns for read in stale]),
        (0, WRITE, [write.acknowledged_ns for write in timeline.writes]),
    ):
        axes.vlines(list(map(ms, instants)), lane - 0.17, lane + 0.17, color=colour, linewidth=0.9)
    failed = [ms(read.ended_ns) for read in timeline.reads if read.value is None]
    axes.plot(failed, [2] * len(failed), linestyle="", marker="x", color=BARE_COLOUR, markeredgewidth=1.6)
    axes.barh(1, events["lease_end"] - start, 0.34, start, color=LEASE, alpha=0.3)
    for at, name in ((0.0, "cut off"), (events["reconnected"], "reconnected")):
        axes.axvline(at, color=INK, linewidth=1, linestyle=(0, (4, 3)))
        axes.text(at, 2.72, name, ha="center", fontsize=9.5, color=INK)
    for lane, event, name in (
        (2, "last_lease_read", "last lease read"),
        (1, "lease_end", "the lease ends"),
        (0, "first_write", "the new leader's first write"),
    ):
        axes.plot([events[event]] * 2, [lane - 0.17, lane + 0.42], color=INK, linewidth=1.2)
        axes.annotate(
            f"{name}: {events[event]:,.1f} ms", (events[event], lane + 0.27), xytext=(-4, 0),
            textcoords="offset points", ha="right", fontsize=9.5, fontweight="bold", color=INK,
        )  # fmt: skip
    axes.axvspan(events["lease_end"], events["first_write"], color=GRID, alpha=0.5, linewidth=0, zorder=0)
    if failed:
        axes.text((failed[0] + failed[-1]) / 2, 1.66, "reads time out", ha="center", fontsize=9, color=MUTED)
    axes.text(end, 1.66, "by ReadIndex", ha="right", fontsize=9, color=READ_INDEX)
    axes.set_yticks([0, 1, 2], ["acknowledged writes", "its lease", "its reads"])
    axes.set_xlim(start, end)
    axes.set_ylim(-0.4, 2.65)
    axes.set_xlabel("milliseconds after the cut", color=MUTED, fontsize=10)
    style_axes(axes)
    axes.tick_params(axis="y", labelsize=10.5, labelcolor=INK)
    figure.savefig(path)
