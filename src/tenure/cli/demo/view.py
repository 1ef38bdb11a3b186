"""Renders the demo: a live view for a terminal, and plain lines for a script.

Everything here is a pure function of the members' reports.
"""

from dataclasses import dataclass, field
lazy from collections.abc import Sequence

from rich import box
from rich.console import Group
from rich.panel import Panel
from rich.rule import Rule
from rich.table import Table
from rich.text import Text
lazy from rich.console import RenderableType

from tenure._core.clock import now_ns
from tenure.cli.status import STYLES, format_short_duration
lazy from tenure._observation.schema import ObservedMember
lazy from tenure.cli.demo.cluster import Member

__all__ = [
    "Failover",
    "Scene",
    "Totals",
    "lease_bar",
    "legend",
    "plain_line",
    "read_comparison_lines",
    "render",
    "totals",
]

NS_PER_MS = 1_000_000
WIDE_COLUMNS = 100  # minimum terminal width for showing explanations
# The maximum heights, in lines, of the main view and the failover panel, including their borders.
FRAMED_LINES, FAILOVER_LINES = 27, 14
CALLS = {
    "lease_read": ("lease read", "from the leader's memory", "green"),
    "linearizable_read": ("quorum read", "asks a majority first", "cyan"),
    "write": ("write", "stored on a majority of disks", "magenta"),
    "redis_get": ("Redis GET", "over TCP, from any member", "green"),
    "redis_incr": ("Redis INCR", "over TCP, to any member", "magenta"),
}
LEGEND = (
    ("this demo", "Three members run on this machine under a small load. One of them is elected leader."),
    ("lease", "The period in which the leader may serve reads from memory. Renewed continuously."),
    ("grant", "The same for a follower. While it lasts, writes wait until that follower has received them."),
    ("quorum", "A majority of the members. Without a lease or a grant, a read must contact a quorum."),
    ("term", "Rises with each election."),
    (
        "commit, applied",
        "Log entries (batches of writes) that a majority has stored, and that this member has applied.",
    ),
    ("stale read", "A read that misses an acknowledged write. The demo checks for them; there must be none."),
    ("latency", "Half of the calls are faster than the median (p50), and 99 in 100 are faster than p99."),
)
GAP = Text()
SCALE_BOUNDS_NS = (1e1, 1e8)  # bounds of the latency scale, in nanoseconds


@dataclass
class Failover:
    """The timestamps of a failover, on the lease clock. Each is 0 until its event happens."""

    old: int
    old_term: int
    how: str
    stopped_ns: int
    lease_left_ns: int  # time left on the lease, according to the old leader's last report
    lease_duration_ns: int
    new: int = 0
    new_term: int = 0
    elected_ns: int = 0
    first_write_ns: int = 0
    first_lease_read_ns: int = 0
    resumed_ns: int = 0
    back_ns: int = 0

    @property
    def lease_end_ns(self) -> int:
        """When the old lease expired, according to its holder's last report."""
        return self.stopped_ns + self.lease_left_ns

    @property
    def latest_lease_end_ns(self) -> int:
        """The latest time at which the old lease can expire, assuming a renewal just before the leader was stopped."""
        return self.stopped_ns + self.lease_duration_ns

    @property
    def seen(self) -> bool:
        """Whether the new leader has completed a write and a lease read."""
        return bool(self.elected_ns and self.first_write_ns and self.first_lease_read_ns)

    @property
    def safe(self) -> bool:
        """Whether the old lease had ended before the successor was elected."""
        return self.elected_ns > self.latest_lease_end_ns

    def list_events(self) -> list[tuple[int, str, str]]:
        """Return the events so far as (nanoseconds since the leader was stopped, colour, description)."""
        action = "stopped (SIGSTOP)" if self.how == "pause" else "killed (SIGKILL)"
        events = [(0, "red", f"member {self.old}, leader of term {self.old_term}, is {action}")]
        if now_ns() >= self.lease_end_ns:
            events.append((self.lease_left_ns, "yellow", f"the lease of member {self.old} has run out"))
        if self.elected_ns:
            gap = (self.elected_ns - self.lease_end_ns) / NS_PER_MS
            events.append(
                (
                    self.elected_ns - self.stopped_ns,
                    "green",
                    f"member {self.new} is elected in term {self.new_term}, {gap:.0f} ms after the lease ended",
                )
            )
        if self.first_write_ns:
            events.append((self.first_write_ns - self.stopped_ns, "magenta", f"member {self.new} acknowledges a write"))
        if self.first_lease_read_ns:
            events.append(
                (self.first_lease_read_ns - self.stopped_ns, "green", f"member {self.new} reads under its own lease")
            )
        if self.resumed_ns:
            verb = "resumes" if self.how == "pause" else "is started again"
            events.append((self.resumed_ns - self.stopped_ns, "cyan", f"member {self.old} {verb}"))
        if self.back_ns:
            events.append(
                (
                    self.back_ns - self.stopped_ns,
                    "cyan",
                    f"member {self.old} follows member {self.new}",
                )
            )
        return sorted(events, key=lambda item: item[0])


@dataclass
class Totals:
    """Counters summed over all members for the whole run, including counts from before a restart."""

    hits: int = 0
    misses: int = 0
    quorum_reads: int = 0
    writes: int = 0
    stale: int = 0
    unknown: int = 0
    failed: int = 0
    lapses: dict[str, int] = field(default_factory=dict)
    redis: dict[str, int] = field(default_factory=dict)  # the counters of the demo's Redis client


@dataclass
class Scene:
    """The data needed to draw the demo's display."""

    members: Sequence[Member]
    elapsed_s: float
    seconds: float | None
    totals: Totals
    latencies: dict[str, dict[str, int]]
    measured_in: int  # the member that measured the latencies, or 0 if none has yet
    directory: str
    connect: Sequence[tuple[str, str]]
    failover: Failover | None = None


def totals(reports: Sequence[ObservedMember]) -> Totals:
    """Sum the counters in the last report of each process."""
    total = Totals()
    for report in reports:
        for name, count in report.get("fences", {}).items():
            setattr(total, name, getattr(total, name) + count)
        redis = report.get("redis", {})
        total.hits += redis.get("lease_hits", 0)
        total.misses += redis.get("lease_misses", 0)
        for name, count in report.get("counters", {}).items():
            if name.startswith("lapses_"):
                cause = name.removeprefix("lapses_")
                total.lapses[cause] = total.lapses.get(cause, 0) + count
    return total


# ------------------------------------------------------------------------------------------------------ for a terminal


def render(scene: Scene, width: int = WIDE_COLUMNS, height: int = 100) -> RenderableType:
    """Render the view for a terminal of `width` by `height` cells, which must be at least 80 by 24.

    A view that is taller than the terminal cannot be redrawn. If there are too few rows, the borders are dropped and
    the failover panel replaces the latencies.
    """
    members, latency, connect = members_panel(scene), latency_panel(scene, wide=width >= WIDE_COLUMNS), scene.connect
    failover = [] if scene.failover is None else [failover_panel(scene.failover)]
    if height > FRAMED_LINES + FAILOVER_LINES * len(failover):
        return Group(header(scene), members, latency, *failover, connect_panel(connect))
    if failover:
        return Group(
            header(scene), frameless_panel(members), frameless_panel(failover[0]), connect_panel(connect[:1]).renderable
        )
    return Group(
        header(scene), frameless_panel(members), frameless_panel(latency), frameless_panel(connect_panel(connect[:4]))
    )


def frameless_panel(panel: Panel) -> Group:
    """Render a panel with a title line instead of a frame."""
    parts = panel.renderable.renderables if isinstance(panel.renderable, Group) else [panel.renderable]
    below = [Text(str(panel.subtitle), style="dim", no_wrap=True)] if panel.subtitle else []
    title = Rule(Text(str(panel.title)), align="left", style=panel.border_style)
    return Group(title, *(part for part in parts if part is not GAP), *below)


def legend() -> Panel:
    """Render the legend. It is printed only once, to keep the redrawn area short."""
    table = Table(box=None, show_header=False, pad_edge=False)
    table.add_column(style="bold", no_wrap=True)
    table.add_column()
    for word, meaning in LEGEND:
        table.add_row(word, meaning)
    return Panel(table, title="how to read this", title_align="left", box=box.ROUNDED, border_style="dim")


def header(scene: Scene) -> Text:
    """Render the title and the elapsed time."""
    clock = f"{scene.elapsed_s:.0f} s" if scene.seconds is None else f"{scene.elapsed_s:.0f} of {scene.seconds:.0f} s"
    line = Text(" tenure ", style="bold reverse")
    line.append("  three members, one leader, reads from memory", style="bold")
    line.append(f"   {clock}", style="dim")
    return line


def members_panel(scene: Scene) -> Panel:
    """Render one row per member, followed by the totals."""
    table = Table(box=None, expand=True, pad_edge=False, header_style="dim")
    table.add_column("member", no_wrap=True)
    table.add_column("role", no_wrap=True)
    for name in ("term", "commit", "applied", "keys"):
        table.add_column(name, justify="right", no_wrap=True)
    table.add_column("lease or grant remaining", no_wrap=True)
    for member in scene.members:
        report = member.report
        state = member.state
        known = state != "down"
        table.add_row(
            Text(f"● {member.id}", style=ROLE_STYLES.get(state, "dim")),
            Text(state, style=ROLE_STYLES.get(state, "dim")),
            number_cell(report.get("term"), known),
            number_cell(report.get("commit_index"), known),
            number_cell(report.get("applied_index"), known),
            number_cell(report.get("keys"), known),
            lease_cell(member),
        )
    return Panel(
        Group(table, GAP, totals_table(scene.totals)),
        title="cluster: a member reads from memory while its lease or grant lasts",
        title_align="left",
        box=box.ROUNDED,
        border_style="dim",
    )


def totals_table(total: Totals) -> Table:
    """Render the lease counters, summed across all members."""
    reads = Text.assemble(
        (f"{total.hits:,}", "bold green"), " from memory   ", (f"{total.misses:,}", "bold yellow"), " asked a quorum"
    )
    lapses = ", ".join(
        f"{count} {LAPSE_LABELS.get(cause, cause)}" for cause, count in sorted(total.lapses.items()) if count
    )
    stale = Text(str(total.stale), style="bold red" if total.stale else "bold green")
    table = Table(box=None, show_header=False, pad_edge=False)
    table.add_column(style="dim", no_wrap=True, min_width=len("Redis clients"))
    table.add_column(no_wrap=True)
    table.add_row("reads", reads)
    table.add_row("leases lapsed", lapses or Text("never", style="dim"))
    if total.redis:
        counts = total.redis
        table.add_row(
            "Redis clients",
            f"{counts['gets']:,} GET, {counts['incrs']:,} INCR, {counts['errors']:,} error replies, "
            f"{counts['unanswered']:,} unanswered",
        )
    table.add_row(
        "stale reads", stale.append("  reads that missed an acknowledged write", style="dim not bold default")
    )
    return table


LAPSE_LABELS = {"deadline": "not renewed in time", "withdrawn": "ended with the leadership"}
ROLE_STYLES = STYLES | {"stopped": "bold red", "down": "bold red", "silent": "yellow"}


def number_cell(value: int | None, known: bool) -> Text:
    """Format a number, dimmed if it is out of date."""
    return Text("-" if value is None else f"{value:,}", style="" if known else "dim")


def lease_cell(member: Member) -> Text:
    """Render the time left on a leader's lease (even if the leader is paused) or on a follower's read grant."""
    duration = member.report.get("lease_duration_ns", 0)
    left = member.lease_left_ns
    if member.state in ("leader", "stopped") and left and duration:
        return lease_bar(left, duration, "green" if member.state == "leader" else "yellow")
    if member.grant_left_ns and duration:
        return lease_bar(member.grant_left_ns, duration, "cyan")
    if member.state == "stopped" and member.report.get("state") == "leader":
        return Text("has run out", style="red")
    return Text("·" * 16 + "  none", style="dim")


def lease_bar(left_ns: int, duration_ns: int, style: str, width: int = 16) -> Text:
    """Draw the remaining lease time as a bar, with a resolution of an eighth of a cell."""
    eighths = min(width * 8, max(0, round(left_ns / duration_ns * width * 8)))
    bar = "█" * (eighths // 8) + ("", "▏", "▎", "▍", "▌", "▋", "▊", "▉")[eighths % 8]
    text = Text(bar, style=style)
    text.append("·" * (width - len(bar)), style="dim")
    return text.append(f"  {left_ns / NS_PER_MS:.0f} ms", style=style)


def latency_panel(scene: Scene, *, wide: bool = True) -> Panel:
    """Render each call's median and 99th percentile on a logarithmic scale."""
    table = Table(box=None, expand=True, pad_edge=False, header_style="dim")
    table.add_column("call", no_wrap=True, min_width=max(len(name) for name, _, _ in CALLS.values()))
    table.add_column("median", justify="right", no_wrap=True, min_width=8)
    table.add_column("p99", justify="right", no_wrap=True, min_width=8)
    table.add_column("calls", justify="right", no_wrap=True)
    table.add_column(scale_heading(), no_wrap=True)
    for kind, (name, meaning, style) in CALLS.items():
        summary = scene.latencies.get(kind, {})
        label = Text(name, style=f"bold {style}").append(f"  {meaning}" if wide else "", style="dim not bold")
        table.add_row(
            label,
            format_short_duration(summary.get("p50_ns")),
            format_short_duration(summary.get("p99_ns")),
            f"{summary.get('count', 0):,}",
            span_bar(summary, style),
        )
    lease, quorum = (scene.latencies.get(kind, {}).get("p50_ns", 0) for kind in ("lease_read", "linearizable_read"))
    subtitle = f"first three timed in member {scene.measured_in}" if scene.measured_in else "not measured yet"
    if lease and quorum:
        subtitle += f"; a lease read costs 1/{quorum / lease:,.0f} of a quorum read"
    return Panel(
        table,
        title="latency: █ median, ━ up to p99; each mark is 100 times slower",
        title_align="left",
        subtitle=subtitle,
        subtitle_align="left",
        box=box.ROUNDED,
        border_style="dim",
    )


SCALE_WIDTH = 30


def column_of(duration_ns: float) -> int:
    """Return the column for a duration on the logarithmic scale."""
    from math import log10

    low, high = (log10(end) for end in SCALE_BOUNDS_NS)
    share = (log10(max(duration_ns, 1.0)) - low) / (high - low)
    return min(SCALE_WIDTH - 1, max(0, round(share * (SCALE_WIDTH - 1))))


def scale_heading() -> Text:
    """Render the tick labels above the scale."""
    cells = [" "] * (SCALE_WIDTH + 2)
    for mark, label in ((1e2, "100 ns"), (1e4, "10 µs"), (1e6, "1 ms")):
        for i, letter in enumerate("│" + label):
            cells[column_of(mark) + i] = letter
    return Text("".join(cells), style="dim")


def span_bar(summary: dict[str, int], style: str) -> Text:
    """Draw a bar from the median to the 99th percentile."""
    if "p50_ns" not in summary:
        return Text("")
    first, last = column_of(summary["p50_ns"]), column_of(summary["p99_ns"])
    text = Text(" " * first).append("█", style=style)
    return text.append("━" * (last - first), style=style)


def failover_panel(failover: Failover) -> Panel:
    """Render the timeline of both leaders' leases, followed by the list of events."""
    story = Table(box=None, show_header=False, pad_edge=False)
    story.add_column(justify="right", no_wrap=True)
    story.add_column()
    for since_ns, style, sentence in failover.list_events():
        story.add_row(Text(f"+{since_ns / NS_PER_MS:,.0f} ms", style="bold"), Text(sentence, style=style))
    return Panel(
        Group(lease_timeline(failover), GAP, story),
        title="fail-over: the old lease ends before the new one begins",
        title_align="left",
        box=box.ROUNDED,
        border_style="yellow",
    )


def lease_timeline(failover: Failover, width: int = 60) -> Text:
    """Draw the old and the new leader's leases on a timeline. The two bars never overlap."""
    end_ns = max(3_000 * NS_PER_MS, (failover.first_lease_read_ns or now_ns()) - failover.stopped_ns + 500 * NS_PER_MS)
    shown_ns = min(end_ns, now_ns() - failover.stopped_ns)

    def cell(at_ns: int) -> int:
        return max(0, min(width, round(at_ns / end_ns * width)))

    lease = cell(min(failover.lease_left_ns, shown_ns))
    text = Text(f"member {failover.old}  ", style="dim")
    text.append("█" * lease, style="yellow").append("·" * (cell(shown_ns) - lease), style="dim").append("\n")
    text.append(f"member {failover.new}  " if failover.new else "          ", style="dim")
    if failover.first_lease_read_ns:
        elected = cell(failover.elected_ns - failover.stopped_ns)
        reads = cell(failover.first_lease_read_ns - failover.stopped_ns)
        text.append("·" * elected, style="dim").append("▒" * (reads - elected), style="green")
        text.append("█" * (cell(shown_ns) - reads), style="green")
    else:
        text.append("·" * cell(shown_ns), style="dim")
    step_ns = 500 * NS_PER_MS
    marks = [" "] * (width + 12)
    for at_ns in range(0, end_ns, step_ns):
        for i, letter in enumerate(f"│{at_ns / 1e9:.1f} s"):
            if cell(at_ns) + i < len(marks):
                marks[cell(at_ns) + i] = letter
    text.append("\n          " + "".join(marks).rstrip() + "\n", style="dim")
    text.append("          ").append("█", style="yellow").append("█", style="green").append(" may read from memory   ")
    return text.append("▒", style="green").append(" elected, no lease yet")


def connect_panel(commands: Sequence[tuple[str, str]]) -> Panel:
    """Render the commands for reaching the cluster from another terminal."""
    table = Table(box=None, show_header=False, pad_edge=False)
    table.add_column(style="dim", no_wrap=True)
    table.add_column(style="bold", overflow="fold")
    for what, command in commands:
        table.add_row(what, command)
    return Panel(table, title="try it", title_align="left", box=box.ROUNDED, border_style="dim")


# -------------------------------------------------------------------------------------------------------- for a script


def plain_line(scene: Scene) -> str:
    """Format the scene as one line of `name=value` pairs."""
    leader = next((member for member in scene.members if member.leads), None)
    report: ObservedMember = {} if leader is None else leader.report
    total = scene.totals
    facts = [
        f"t={scene.elapsed_s:.1f}s",
        f"leader={leader.id if leader else '-'}",
        f"term={report.get('term', '-')}",
        f"commit={report.get('commit_index', '-')}",
        "applied=" + "/".join(str(member.report.get("applied_index", "-")) for member in scene.members),
        "roles=" + "/".join(member.state for member in scene.members),
        f"lease_ms={leader.lease_left_ns / NS_PER_MS:.0f}" if leader else "lease_ms=-",
        f"grants={sum(member.grant_left_ns > 0 for member in scene.members)}",
        f"hits={total.hits}",
        f"misses={total.misses}",
        *(f"lapses_{cause}={count}" for cause, count in sorted(total.lapses.items())),
        f"stale={total.stale}",
        *(f"redis_{name}={count}" for name, count in total.redis.items() if name != "stale"),
    ]
    for kind in CALLS:
        summary = scene.latencies.get(kind, {})
        if "p50_ns" in summary:
            facts.append(f"{kind}_p50_us={summary['p50_ns'] / 1e3:.3f}")
            facts.append(f"{kind}_p99_us={summary['p99_ns'] / 1e3:.3f}")
    return " ".join(facts)


def read_comparison_lines(latencies: dict[str, dict[str, int]]) -> list[str]:
    """Format a table comparing lease reads with ReadIndex reads. Returns no lines unless both were measured."""
    lease, quorum = (latencies.get(kind, {}) for kind in ("lease_read", "linearizable_read"))
    if not (lease.get("p50_ns") and quorum.get("p50_ns")):
        return []
    row = "{:<28}{:>10}{:>10}{:>10}".format
    lines = [row("read on the leader", "median", "p99", "calls")]
    for name, summary in (("lease read (from memory)", lease), ("ReadIndex (asks a majority)", quorum)):
        lines.append(
            row(
                name,
                format_short_duration(summary["p50_ns"]),
                format_short_duration(summary["p99_ns"]),
                f"{summary['count']:,}",
            )
        )
    return [*lines, f"At the median, ReadIndex takes {quorum['p50_ns'] / lease['p50_ns']:,.0f} times as long."]
