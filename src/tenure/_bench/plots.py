"""Plots latency distributions, as a PNG (with matplotlib) or as a self-contained HTML page.

Both show a histogram for each kind of call on a logarithmic axis, with p50, p99 and p99.9 marked, and a percentile
plot below. The baseline without Raft (the skeleton), if measured, is drawn as a thin grey line. A percentile above the
median is drawn only if at least ten calls were slower than it.
"""

import html
import itertools
import json
import math
import platform
from typing import Any
lazy from collections.abc import Callable, Iterable, Sequence
lazy from pathlib import Path

from tenure._bench.results import format_ratio, glossary_for, number
from tenure._bench.timing import has_enough_samples, percentile
lazy from tenure._bench.results import Finding, Shape

type Density = Callable[[Sequence[int], int, int], list[tuple[float, float]]]


LEASE, READ_INDEX, WRITE = "#0f766e", "#c2410c", "#4f46e5"  # all plots use the same colours
COLOUR_BY_NAME = {"lease read": LEASE, "get, leader": LEASE, "ReadIndex": READ_INDEX, "durable write": WRITE}
OTHER_COLOURS = ("#a21caf", "#0369a1", "#4d7c0f")
BARE_COLOUR = "#94a3b8"
INK, MUTED, GRID = "#0f172a", "#64748b", "#e2e8f0"
LABELLED_PERCENTILES = (("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999))
STEPS_PER_DECADE = 100  # narrow bins, because most lease reads are within a few percent of each other
DENSITY_CAPTION = (
    "Further left is faster, ten times with each grid line. A curve is high where most calls lie; p50 is the median.\n"
    "A lease read uses memory alone, ReadIndex asks a majority, and a durable write waits for its disks.\n"
    "Grey: the same messages and disk syncs without tenure."
)
TAIL_CAPTION = "The slow calls: at 99 %, a line shows the time within which 99 of 100 calls returned."


class MissingMatplotlib(RuntimeError):
    """matplotlib is not installed."""


def format_duration(nanoseconds: float) -> str:
    """Format a duration with up to three digits: 84 ns, 1.26 µs, 310 µs."""
    for unit, size in (("ns", 1), ("µs", 1e3), ("ms", 1e6), ("s", 1e9)):
        value = nanoseconds / size
        if value < 999.5 or unit == "s":
            return f"{value:.0f} {unit}" if value >= 99.5 or unit == "ns" else f"{value:.3g} {unit}"
    raise AssertionError


def decade_range(shapes: Sequence[Shape]) -> tuple[int, int]:
    """Return the exponents of the powers of ten that enclose all timings."""
    least = min(min(shape.nanoseconds) for shape in shapes) / 1.25  # leaves a margin on the left
    most = max(max([*shape.nanoseconds, *shape.bare]) for shape in shapes)
    return math.floor(math.log10(max(1, least))), math.ceil(math.log10(max(10, most)))


def density(nanoseconds: Iterable[int], low: int, high: int) -> list[tuple[float, float]]:
    """Return a histogram's outline as (log10 of latency, height) points, with its peak at 1.

    No smoothing is applied, since it would spread a narrow distribution far beyond its real p99.
    """
    bins = (high - low) * STEPS_PER_DECADE
    counts = [0.0] * bins
    for value in nanoseconds:
        at = int((math.log10(max(1, value)) - low) * STEPS_PER_DECADE)
        counts[min(bins - 1, max(0, at))] += 1
    peak = max(counts) or 1.0
    return [(low + edge / STEPS_PER_DECADE, count / peak) for i, count in enumerate(counts) for edge in (i, i + 1)]


def tail_points(nanoseconds: Iterable[int]) -> list[tuple[float, float]]:
    """Return (fraction of calls, latency) points, as far into the tail as the sample size allows."""
    ordered = sorted(nanoseconds)
    fractions = [1 - 10 ** (-step / 20) for step in range(int(20 * math.log10(len(ordered))) + 1)]
    return [
        (fraction, percentile(ordered, fraction))
        for fraction in fractions
        if can_plot_percentile(len(ordered), fraction)
    ]


def marks(nanoseconds: Iterable[int]) -> list[tuple[str, float]]:
    """Return the percentiles that the plot labels."""
    ordered = sorted(nanoseconds)
    return [
        (name, percentile(ordered, fraction))
        for name, fraction in LABELLED_PERCENTILES
        if can_plot_percentile(len(ordered), fraction)
    ]


def can_plot_percentile(count: int, fraction: float) -> bool:
    """Whether `count` calls are enough to plot this percentile."""
    return fraction <= 0.5 or has_enough_samples(count, fraction)


def assign_colours(shapes: Sequence[Shape]) -> list[tuple[Shape, str]]:
    """Assign a colour to each distribution. Those named in `COLOUR_BY_NAME` always get the same colour."""
    others = itertools.cycle(OTHER_COLOURS)
    return [(shape, COLOUR_BY_NAME.get(shape.name) or next(others)) for shape in shapes]


def subtitle() -> str:
    """Describe the benchmark's setup."""
    return f"three members on one machine, real fdatasync, one caller · {platform.system()} {platform.machine()}"


# ---------------------------------------------------------------------------------------------------------------- PNG


def new_figure(height: float) -> Any:
    """Create an empty figure that is `height` inches high.

    Raises:
        MissingMatplotlib: the `bench` extra is not installed.
    """
    try:
        from matplotlib.backends.backend_agg import FigureCanvasAgg
        from matplotlib.figure import Figure
    except ModuleNotFoundError as error:
        raise MissingMatplotlib("plotting requires the `bench` extra: pip install matplotlib") from error
    figure = Figure(figsize=(11, height), dpi=150, facecolor="white")
    FigureCanvasAgg(figure)
    return figure


def write_png(
    shapes: Sequence[Shape], path: Path, caption: str = DENSITY_CAPTION, density_of: Density = density
) -> None:
    """Draw the distributions. Raises the same errors as `new_figure`."""
    low, high = decade_range(shapes)
    rows = max(3, len(shapes)) / 3  # every row needs the same height for its labels
    taller = (1.25 * rows + 1) / 2.25
    figure = new_figure(8.2 * taller)
    upper, lower = figure.subplots(2, 1, gridspec_kw={"height_ratios": [1.25 * rows, 1], "hspace": 0.3 / taller})
    figure.subplots_adjust(left=0.135, right=0.965, top=1 - 0.15 / taller, bottom=0.065 / taller)
    figure.text(0.03, 1 - 0.045 / taller, "How long a call takes", fontsize=17, fontweight="bold", color=INK)
    figure.text(0.03, 1 - 0.075 / taller, subtitle(), fontsize=10, color=MUTED)
    draw_densities(upper, shapes, low, high, caption, density_of)
    draw_tails(lower, shapes, low, high)
    figure.savefig(path)


def label_decades(axis: Any, low: int, high: int) -> None:
    axis.set_ticks([10.0**power for power in range(low, high + 1)])
    axis.set_ticklabels([format_duration(10.0**power) for power in range(low, high + 1)])


def style_axes(axes: Any) -> None:
    for side in ("top", "right", "left"):
        axes.spines[side].set_visible(False)
    axes.spines["bottom"].set_color(MUTED)
    axes.tick_params(length=0, labelcolor=MUTED, labelsize=9)
    axes.tick_params(which="minor", length=0)
    axes.set_axisbelow(True)


def draw_densities(axes: Any, shapes: Sequence[Shape], low: int, high: int, caption: str, density_of: Density) -> None:
    axes.set_xscale("log")
    for row, (shape, colour) in enumerate(reversed(assign_colours(shapes))):
        points = density_of(shape.nanoseconds, low, high)
        x = [10**at for at, _ in points]
        top = [row + 0.66 * height for _, height in points]
        axes.fill_between(x, row, top, color=colour, alpha=0.35, linewidth=0)
        axes.plot(x, top, color=colour, linewidth=0.8)
        if shape.bare:
            bare = [row + 0.66 * height for _, height in density_of(shape.bare, low, high)]
            axes.plot(x, bare, color=BARE_COLOUR, linewidth=0.8)
            rising = next(i for i, height in enumerate(bare) if height - row >= 0.3)
            axes.annotate(
                "skeleton", (x[rising], bare[rising]), xytext=(-5, 0), textcoords="offset points", ha="right",
                fontsize=8, color=MUTED,
            )  # fmt: skip
        named = marks(shape.nanoseconds)
        crowded = len(named) == len(LABELLED_PERCENTILES) and named[2][1] < named[1][1] * 10 ** ((high - low) * 0.1)
        for name, value in named:
            # Labels go below the line: p50 to the left, the others to the right. p99 moves down if p99.9 is close.
            side, shift = ("right", -4) if name == "p50" else ("left", 4)
            level = 0.19 if crowded and name == "p99" else 0.05
            axes.plot([value, value], [row - level - 0.09, row + 0.06], color=colour, linewidth=1.6)
            axes.annotate(
                f"{name}  {format_duration(value)}", (value, row - level), xytext=(shift, 0),
                textcoords="offset points", fontsize=8.5, color=INK, ha=side, va="top",
            )  # fmt: skip
        axes.text(
            -0.012, row + 0.04, shape.name, transform=axes.get_yaxis_transform(), ha="right", fontsize=10.5,
            fontweight="bold", color=colour,
        )  # fmt: skip
        axes.axhline(row, color=GRID, linewidth=1, zorder=0)
    axes.set_xlim(10.0**low, 10.0**high)
    axes.set_ylim(-0.36, len(shapes) - 0.26)
    axes.set_yticks([])
    axes.grid(axis="x", color=GRID, linewidth=0.8)
    label_decades(axes.xaxis, low, high)
    axes.set_title(caption, fontsize=9.5, color=MUTED, loc="left")
    style_axes(axes)


def draw_tails(axes: Any, shapes: Sequence[Shape], low: int, high: int) -> None:
    most = 0.3  # the x axis extends at least to the median, which is at -log10(0.5)
    labels: list[tuple[float, float]] = []  # logarithmic coordinates of the labels placed so far
    for shape, colour in assign_colours(shapes):
        for values, style, width, ink, name in (
            (shape.bare, (0, (4, 2)), 1.2, BARE_COLOUR, None),
            (shape.nanoseconds, "-", 2.0, colour, shape.name),
        ):
            if not values:
                continue
            points = tail_points(values)
            x = [-math.log10(1 - fraction) for fraction, _ in points]
            axes.plot(x, [value for _, value in points], color=ink, linewidth=width, linestyle=style)
            if name:
                height, line = math.log10(points[-1][1]), (high - low) * 0.06
                while any(abs(x[-1] - left) < 0.8 and abs(height - other) < line for left, other in labels):
                    height += line / 4
                labels.append((x[-1], height))
                axes.annotate(
                    name, (x[-1], 10**height), xytext=(5, 0), textcoords="offset points", va="center",
                    fontsize=9.5, fontweight="bold", color=colour,
                )  # fmt: skip
            most = max(most, x[-1])
    axes.set_yscale("log")
    axes.set_ylim(10.0**low, 10.0**high)
    axes.set_xlim(0, most * 1.14)
    ticks = [0.0, 0.5, 0.9, 0.99, 0.999, 0.9999, 0.99999]
    shown = [tick for tick in ticks if -math.log10(1 - tick) <= most]
    axes.set_xticks([-math.log10(1 - tick) for tick in shown])
    axes.set_xticklabels(["", *(f"{100 * tick:g} %" for tick in shown[1:])])
    axes.grid(color=GRID, linewidth=0.8)
    label_decades(axes.yaxis, low, high)
    axes.set_title(TAIL_CAPTION, fontsize=9.5, color=MUTED, loc="left")
    style_axes(axes)


# --------------------------------------------------------------------------------------------------------------- HTML


def write_html(shapes: Sequence[Shape], findings: Sequence[Finding], path: Path, *, goals: bool = False) -> None:
    """Write a page with both plots, including tooltips, and the table of findings."""
    low, high = decade_range(shapes)
    data = {
        "low": low,
        "high": high,
        "shapes": [
            {
                "name": name,
                "colour": colour,
                "row": row,
                "bare": is_bare,
                "n": len(values),
                "density": [[round(x, 4), round(y, 4)] for x, y in density(values, low, high)],
                "tail": [[round(-math.log10(1 - f), 4), v] for f, v in tail_points(values)],
                "marks": marks(values),
            }
            for row, (shape, own) in enumerate(assign_colours(shapes))
            for name, colour, is_bare, values in (
                (f"{shape.name}: skeleton", BARE_COLOUR, True, shape.bare),
                (shape.name, own, False, shape.nanoseconds),
            )
            if values
        ],
    }
    text = HTML_TEMPLATE.replace("@SUBTITLE@", html.escape(subtitle()))
    text = text.replace("@ROWS@", "\n".join(format_table_row(finding, goals) for finding in findings))
    text = text.replace("@GOALS@", "<th>goal</th><th></th>" if goals else "")
    terms = (f"<b>{term}</b>: {html.escape(meaning)}" for term, meaning in glossary_for(findings).items())
    text = (
        text.replace("@TERMS@", "<br>".join(terms))
        .replace("@DENSITIES@", DENSITY_CAPTION)
        .replace("@TAILS@", TAIL_CAPTION)
    )
    # Escape "</", which could otherwise end the script element early.
    text = text.replace("@DATA@", json.dumps(data).replace("</", "<\\/"))
    path.write_text(text, encoding="utf-8")


def format_table_row(finding: Finding, goals: bool) -> str:
    goal_text = {None: "", True: '<span class="yes">met</span>', False: '<span class="no">missed</span>'}[finding.met]
    against = number(finding.reference) + (
        f" <small>{finding.reference_name}</small>" if finding.reference_name else ""
    )
    cells = (
        html.escape(finding.name) + (f"<br><small>{html.escape(finding.note)}</small>" if finding.note else ""),
        number(finding.value),
        html.escape(finding.unit),
        against,
        format_ratio(finding.ratio),
        *((html.escape(str(finding.goal or "")), goal_text) if goals else ()),
    )
    return "<tr>" + "".join(f"<td>{cell}</td>" for cell in cells) + "</tr>"


HTML_TEMPLATE = """<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>tenure bench</title>
<style>
:root{--ink:#0f172a;--muted:#64748b;--grid:#e2e8f0;--paper:#fff;--card:#f8fafc}
@media (prefers-color-scheme:dark){:root{--ink:#e2e8f0;--muted:#94a3b8;--grid:#273449;--paper:#0b1220;--card:#111a2c}}
*{box-sizing:border-box}
body{font:15px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--paper);margin:0 auto;padding:2rem 1.2rem;
 max-width:1080px}
h1{font-size:1.5rem;margin:0}p{color:var(--muted);margin:.2rem 0 1.4rem}
h2{font-size:.95rem;font-weight:500;color:var(--muted);margin:1.6rem 0 .3rem}
svg{width:100%;height:auto;display:block;touch-action:pan-y}
svg text{fill:var(--muted);font-size:12px}svg text.name{font-weight:600;font-size:13px}svg text.mark{fill:var(--ink)}
.grid{stroke:var(--grid)}.cross{stroke:var(--muted);stroke-dasharray:3 3}
.halo{paint-order:stroke;stroke:var(--paper);stroke-width:4px;stroke-linejoin:round}
#tip{position:fixed;pointer-events:none;background:var(--card);border:1px solid var(--grid);border-radius:8px;
 padding:.5rem .7rem;font-size:13px;box-shadow:0 4px 18px #0002;opacity:0;transition:opacity .1s;white-space:nowrap}
#tip i{display:inline-block;width:.7em;height:.7em;border-radius:50%;margin-right:.5em}
#tip b{float:right;padding-left:1.4em}
.wide{overflow-x:auto}table{border-collapse:collapse;width:100%;font-variant-numeric:tabular-nums}
th{font-weight:500;color:var(--muted);text-align:left;font-size:13px}
td,th{padding:.38rem .6rem;border-bottom:1px solid var(--grid);vertical-align:top}
td:nth-child(2),td:nth-child(5){text-align:right;font-weight:600}small{color:var(--muted)}
.yes{color:#0f9d6b;font-weight:600}.no{color:#e0533d;font-weight:600}
</style></head><body>
<h1>How long a call takes</h1><p>@SUBTITLE@</p>
<h2>@DENSITIES@</h2>
<svg id="shape" viewBox="0 0 1040 440" role="img" aria-label="densities of latencies"></svg>
<h2>@TAILS@</h2>
<svg id="tail" viewBox="0 0 1040 400" role="img" aria-label="percentiles of latencies"></svg>
<h2>findings</h2>
<div class="wide"><table><thead><tr><th>name</th><th>value</th><th>unit</th><th>reference</th><th>ratio</th>
@GOALS@</tr></thead><tbody>
@ROWS@
</tbody></table></div>
<h2>terms</h2><p>@TERMS@</p>
<div id="tip"></div>
<script type="application/json" id="data">@DATA@</script>
<script>
"use strict";
const D = JSON.parse(document.getElementById("data").textContent), tip = document.getElementById("tip");
const NS = "http://www.w3.org/2000/svg", W = 1040, L = 120, R = 30;
function add(to, kind, attributes, text) {
  const e = document.createElementNS(NS, kind);
  for (const k in attributes) e.setAttribute(k, attributes[k]);
  if (text !== undefined) e.textContent = text;
  return to.appendChild(e);
}
function spoken(ns) {
  for (const [unit, size] of [["ns", 1], ["µs", 1e3], ["ms", 1e6], ["s", 1e9]]) {
    const v = ns / size;
    if (v < 999.5 || unit === "s") return (v >= 99.5 || unit === "ns" ? v.toFixed(0) : +v.toPrecision(3)) + " " + unit;
  }
}
function show(event, lines) {
  tip.replaceChildren();
  for (const [colour, left, right] of lines) {
    const row = document.createElement("div"), strong = document.createElement("b");
    strong.textContent = right;
    row.append(strong);
    if (colour) { const dot = document.createElement("i"); dot.style.background = colour; row.append(dot); }
    row.append(left);
    tip.append(row);
  }
  tip.style.opacity = 1;
  const x = event.clientX + 16, y = event.clientY + 16;
  tip.style.left = Math.max(4, Math.min(x, innerWidth - tip.offsetWidth - 12)) + "px";
  tip.style.top = (y + tip.offsetHeight > innerHeight ? event.clientY - tip.offsetHeight - 12 : y) + "px";
}
function pointer(svg, cross, area, tell) {
  svg.addEventListener("pointermove", event => {
    const at = new DOMPoint(event.clientX, event.clientY).matrixTransform(svg.getScreenCTM().inverse()).x;
    if (at < L || at > W - R) { cross.style.display = "none"; tip.style.opacity = 0; return; }
    cross.style.display = ""; cross.setAttribute("x1", at); cross.setAttribute("x2", at);
    show(event, tell((at - L) / area));
  });
  svg.addEventListener("pointerleave", () => { cross.style.display = "none"; tip.style.opacity = 0; });
}
(function shape() {
  const svg = document.getElementById("shape"), own = D.shapes.filter(s => !s.bare), H = 440, bottom = 405;
  const row = (bottom - 10) / own.length, area = W - L - R, span = D.high - D.low;
  const X = p => L + (p - D.low) / span * area, Y = (r, h) => 10 + row * (r + 0.72) - h * row * 0.66;
  for (let p = D.low; p <= D.high; p++) {
    add(svg, "line", {class: "grid", x1: X(p), x2: X(p), y1: 6, y2: bottom});
    add(svg, "text", {x: X(p), y: H - 12, "text-anchor": "middle"}, spoken(10 ** p));
  }
  for (const s of D.shapes) {
    const line = s.density.map(([x, y]) => X(x) + "," + Y(s.row, y)).join("L");
    if (!s.bare) {
      add(svg, "line", {class: "grid", x1: L, x2: W - R, y1: Y(s.row, 0), y2: Y(s.row, 0)});
      const area = `M${X(D.low)},${Y(s.row, 0)}L${line}L${X(D.high)},${Y(s.row, 0)}Z`;
      add(svg, "path", {d: area, fill: s.colour, opacity: .22});
      const name = add(svg, "text", {class: "name", x: L - 10, y: Y(s.row, .1), "text-anchor": "end"}, s.name);
      name.style.fill = s.colour;
    }
    add(svg, "path", {d: "M" + line, fill: "none", stroke: s.colour, "stroke-width": 1});
  }
  for (const s of own) {
    const at = s.marks.map(([_, ns]) => X(Math.log10(ns))), crowded = at[2] - at[1] < 100, y = Y(s.row, 0);
    s.marks.forEach(([name, ns], i) => {
      const left = i === 0, down = crowded && i === 1 ? 36 : 18;
      add(svg, "line", {x1: at[i], x2: at[i], y1: y - 8, y2: y + down, stroke: s.colour, "stroke-width": 2});
      add(svg, "text", {class: "mark halo", x: at[i] + (left ? -5 : 5), y: y + down - 2,
        "text-anchor": left ? "end" : "start"}, `${name}  ${spoken(ns)}`);
    });
  }
  const cross = add(svg, "line", {class: "cross", y1: 6, y2: bottom});
  cross.style.display = "none";
  pointer(svg, cross, area, at => {
    const power = D.low + at * span, ns = 10 ** power;
    return [["", "faster than", spoken(ns)]].concat(D.shapes.map(s => {
      let share = 0;
      for (const [x, v] of s.tail) if (v <= ns) share = 1 - 10 ** -x;
      const all = ns >= s.tail[s.tail.length - 1][1];
      return [s.colour, s.name, all ? "all" : (100 * share).toFixed(share > .99 ? 2 : 1) + " %"];
    }));
  });
})();
(function tail() {
  const svg = document.getElementById("tail"), H = 400, top = 10, bottom = 360, area = W - L - R;
  const most = Math.max(0.3, ...D.shapes.map(s => s.tail[s.tail.length - 1][0])) * 1.12;
  const X = x => L + x / most * area, Y = ns => bottom - (Math.log10(ns) - D.low) / (D.high - D.low) * (bottom - top);
  for (let p = D.low; p <= D.high; p++) {
    add(svg, "line", {class: "grid", x1: L, x2: W - R, y1: Y(10 ** p), y2: Y(10 ** p)});
    add(svg, "text", {x: L - 10, y: Y(10 ** p) + 4, "text-anchor": "end"}, spoken(10 ** p));
  }
  for (const f of [0, .5, .9, .99, .999, .9999, .99999]) {
    const x = -Math.log10(1 - f);
    if (x > most) break;
    add(svg, "line", {class: "grid", x1: X(x), x2: X(x), y1: top, y2: bottom});
    add(svg, "text", {x: X(x), y: H - 18, "text-anchor": "middle"}, f ? +(100 * f).toFixed(3) + " %" : "");
  }
  for (const s of D.shapes) {
    const end = s.tail[s.tail.length - 1];
    add(svg, "path", {d: "M" + s.tail.map(([x, v]) => X(x) + "," + Y(v)).join("L"), fill: "none", stroke: s.colour,
      "stroke-width": s.bare ? 1.3 : 2.4, "stroke-dasharray": s.bare ? "5 3" : "none"});
    if (!s.bare) {
      const name = add(svg, "text", {class: "name halo", x: X(end[0]) + 6, y: Y(end[1]) + 4}, s.name);
      name.style.fill = s.colour;
    }
  }
  const cross = add(svg, "line", {class: "cross", y1: top, y2: bottom});
  cross.style.display = "none";
  pointer(svg, cross, area, at => {
    const x = at * most, share = 100 * (1 - 10 ** -x);
    return [["", "of all calls", share.toFixed(x > 2 ? 3 : 1) + " %"]].concat(D.shapes.map(s => {
      let ns = s.tail[0][1];
      for (const [place, v] of s.tail) if (place <= x) ns = v;
      return [s.colour, s.name, x > s.tail[s.tail.length - 1][0] ? "\\u2013" : "within " + spoken(ns)];
    }));
  });
})();
</script>
</body></html>
"""
