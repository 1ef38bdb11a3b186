"""`tenure bench`: runs the benchmarks on this machine and shows the results.

The exit code is 0 if every measurement completed, and 1 if one failed or a read was stale. Slow results only matter
with `--strict`: the command then also fails if a result is worse than its acceptable limit.
"""

import json
import os
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import NoReturn
lazy from collections.abc import Callable, Iterable

import click
lazy from rich.console import Console
lazy from rich.table import Table

from tenure.cli.admin_options import refuse_typed_options
from tenure.cli.directory_type import Directory
lazy from tenure._bench.results import Finding
lazy from tenure._bench.suite import Report

__all__ = ["bench"]


EXIT_FAILED = 1
EXIT_MISSING_EXTRA = 69  # EX_UNAVAILABLE
EXIT_INTERRUPTED = 130
REDIRECTED_COLUMNS = 140  # wide enough for the whole table when output is redirected


@click.command("bench")
@click.option("--json", "json_file", type=click.Path(dir_okay=False, path_type=Path), help="Write the results to FILE.")
@click.option(
    "--plot",
    "plot_directory",
    type=Directory(Path.is_dir, path_type=Path),
    help="Write latency.png and latency.html to this directory; with --leases, delays.png and timeline.png.",
)
@click.option(
    "--directory",
    type=Directory(Path.is_dir, exists=True, path_type=Path),
    help="Where the members keep their data. This selects the disk to measure. [default: temporary files]",
)
@click.option("--short", is_flag=True, help="Take only a few samples. The results are not reliable.")
@click.option(
    "--busy-poll",
    type=click.IntRange(1, 1000),
    metavar="MICROSECONDS",
    help="Set the members' `busy_poll_s`: how long they poll before going to sleep.",
)
@click.option("--goals", is_flag=True, help="Also show the developers' goals, which are set for an idle machine.")
@click.option(
    "--strict",
    is_flag=True,
    help="Show the goals, and exit with code 1 if a result is worse than its acceptable limit.",
)
@click.option(
    "--leases",
    is_flag=True,
    help="Instead, compare lease reads with ReadIndex at several network delays, then isolate the leader.",
)
@click.option("--redis-types", is_flag=True, help="Instead, measure Redis's data types and compare with redis-server.")
@click.option("--groups", is_flag=True, help="Instead, measure 1, 16 and 256 groups on the same hosts.")
@click.option(
    "--etcd",
    is_flag=True,
    help="Instead, measure reads, writes, transactions and watches, and compare with etcd.",
)
def bench(
    json_file: Path | None,
    plot_directory: Path | None,
    directory: Path | None,
    short: bool,
    busy_poll: int | None,
    goals: bool,
    strict: bool,
    leases: bool,
    redis_types: bool,
    groups: bool,
    etcd: bool,
) -> None:
    """Measure lease reads, quorum reads and durable writes on this machine, and compare them with baselines."""
    try:
        from rich.console import Console
    except ModuleNotFoundError as error:
        if error.name != "rich":
            raise
        exit_with("tenure: the table needs the extra `cli`: pip install click rich", EXIT_MISSING_EXTRA)
    if plot_directory is not None:
        require_matplotlib()
        prepare_folder("--plot", plot_directory)
    if json_file is not None:
        prepare_folder("--json", json_file.parent)
    from tenure._bench import etcd_comparison
    from tenure._bench import groups as many
    from tenure._bench import redis_types as types
    from tenure._bench.suite import FULL_EFFORT, SHORT_EFFORT, run

    console = Console()
    if not console.is_terminal and "COLUMNS" not in os.environ:
        console.width = REDIRECTED_COLUMNS
    others = {types.run: redis_types, many.run: groups, etcd_comparison.run: etcd}
    chosen = [suite for suite, wanted in others.items() if wanted]
    if len(chosen) + leases > 1:
        raise click.UsageError("specify only one of --leases, --redis-types, --groups and --etcd")
    if leases and busy_poll is not None:
        raise click.UsageError("--leases always uses the default settings: leave out --busy-poll")
    if chosen:
        refuse_typed_options("this comparison has fixed settings: leave it out", "short", "busy_poll")
    if leases:
        findings = compare_leases(console, directory, json_file, plot_directory, short=short, goals=goals or strict)
    else:
        usual = partial(
            run, SHORT_EFFORT if short else FULL_EFFORT, directory, busy_poll_s=busy_poll and busy_poll / 1e6
        )
        report = run_with_progress(console, partial(chosen[0], directory) if chosen else usual)
        findings = report.findings
        show(console, report, goals=goals or strict)
        if json_file is not None:
            write_json(console, [finding.as_dict() for finding in findings], json_file)
        if plot_directory is not None:
            draw(console, report, plot_directory, goals=goals or strict)
    if short:
        console.print("These figures are rough, since --short takes only a few samples.")
    if strict and any(finding.floor_met is False for finding in findings):
        sys.exit(EXIT_FAILED)


def compare_leases(
    console: Console, directory: Path | None, json_file: Path | None, plots: Path | None, *, short: bool, goals: bool
) -> list[Finding]:
    """Run `--leases`, then print and save the results. Exits with an error if any read was stale."""
    from tenure._bench.leases import comparison
    from tenure._bench.leases.plots import write_delay_plot, write_timeline_plot
    from tenure._bench.leases.tables import show_comparison

    results = run_with_progress(
        console, partial(comparison.run, comparison.SHORT if short else comparison.FULL, directory)
    )
    show_comparison(console, results)
    if goals:
        console.print(build_table(results.findings, goals=True), "")
    show_notes(console, results.skipped, results.seconds)
    if json_file is not None:
        write_json(console, results.as_dict(), json_file)
    if plots is not None:
        write_delay_plot(results, plots / "delays.png")
        write_timeline_plot(results.timeline, plots / "timeline.png")
        show_labelled(console, "pictures", f"{plots / 'delays.png'}, {plots / 'timeline.png'}")
    if stale := results.timeline.stale_reads:
        exit_with(
            f"tenure: {len(stale):,} reads were stale, so leases are not safe on this machine: "
            'use reads="read_index" on it, and file a bug report that includes this output',
            EXIT_FAILED,
        )
    return results.findings


def write_json(console: Console, findings: object, path: Path) -> None:
    path.write_text(json.dumps(findings, indent=2) + "\n")
    show_labelled(console, "findings", str(path))


def prepare_folder(option: str, folder: Path) -> None:
    """Create the output folder and check that it is writable, before spending minutes on measurements."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=folder).close()
    except OSError as error:
        raise click.BadParameter(f"cannot write into {folder}: {error.strerror}", param_hint=option) from error


def require_matplotlib() -> None:
    """Exit with an install hint if matplotlib is missing."""
    try:
        import matplotlib as _  # noqa: F401 - checked here to fail before the benchmarks run
    except ModuleNotFoundError as error:
        if error.name != "matplotlib":
            raise
        exit_with("tenure: --plot needs the extra `bench`: pip install matplotlib", EXIT_MISSING_EXTRA)


def run_with_progress[T](console: Console, suite: Callable[[Callable[[str, float], None]], T]) -> T:
    """Run the suite with a progress bar. Exits the process if the suite fails or is interrupted."""
    from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    columns = (SpinnerColumn(), TextColumn("{task.description:<40}"), BarColumn(bar_width=40), TimeElapsedColumn())
    handler = signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the members' data on SIGTERM too
    try:
        # Refresh rarely: drawing competes with the benchmark on a machine with few cores.
        with Progress(*columns, console=console, transient=True, refresh_per_second=2) as progress:
            task = progress.add_task("fence", total=1.0)
            return suite(lambda what, done: progress.update(task, description=what, completed=done))
    except KeyboardInterrupt:
        exit_with("tenure: interrupted", EXIT_INTERRUPTED)
    except (RuntimeError, OSError) as error:
        exit_with(f"tenure: the benchmark failed: {error}", EXIT_FAILED)
    finally:
        signal.signal(signal.SIGTERM, handler)


def show(console: Console, report: Report, *, goals: bool) -> None:
    """Print the results table and its legend."""
    from tenure._bench.plots import format_duration
    from tenure._bench.results import HEADLINE, glossary_for, times

    for finding in report.findings:
        if finding.name == HEADLINE and finding.reference:
            console.print(
                f"A lease read takes {format_duration(finding.value)}, "
                f"and ReadIndex {format_duration(finding.reference)}: "
                f"[bold]the lease is {times(finding.reference / finding.value)} times faster[/].\n",
                highlight=False,
            )
    console.print(build_table(report.findings, goals=goals), "")
    for term, meaning in glossary_for(report.findings).items():
        console.print(f"[bold]{term}[/]: {meaning}", highlight=False)
    show_notes(console, report.skipped, report.seconds)


def show_labelled(console: Console, label: str, text: str) -> None:
    """Print a label and text, such as a path, that must not be interpreted as markup."""
    from rich.text import Text

    console.print(Text.assemble((f"{label}: ", "dim"), text))


def show_notes(console: Console, skipped: Iterable[str], seconds: float) -> None:
    for note in skipped:
        show_labelled(console, "left out", note)
    console.print(f"[dim]Measured in {seconds:.0f} s. Other work on this machine can make the results worse.[/]")


def build_table(findings: Iterable[Finding], *, goals: bool) -> Table:
    from rich.table import Table

    from tenure._bench.results import format_ratio, number

    table = Table(box=None, header_style="dim", padding=(0, 1), pad_edge=False)
    table.add_column("name", no_wrap=True)
    for heading in ("value", "unit", "reference", "ratio", *(("goal", "") if goals else ())):
        table.add_column(
            heading, justify="right" if heading in {"value", "ratio", "reference"} else "left", no_wrap=True
        )
    for finding in findings:
        table.add_row(
            finding.name,
            f"[bold]{number(finding.value)}[/]",
            finding.unit,
            "" if finding.reference is None else f"{number(finding.reference)} [dim]{finding.reference_name}[/]",
            format_ratio(finding.ratio),
            *((str(finding.goal or ""), goal_text(finding)) if goals else ()),
        )
    return table


def goal_text(finding: Finding) -> str:
    """Return a label saying whether a result met its goal, only its acceptable limit ("floor"), or neither."""
    if finding.met is None:
        return ""
    if finding.met:
        return "[green]met[/]"
    if finding.floor_met:
        return f"[yellow]floor met[/] [dim]({finding.floor})[/]"
    return "[red]missed[/]"


def draw(console: Console, report: Report, into: Path, *, goals: bool) -> None:
    """Write the latency plots as PNG and HTML."""
    from tenure._bench.plots import write_html, write_png

    write_png(report.shapes, into / "latency.png")
    write_html(report.shapes, report.findings, into / "latency.html", goals=goals)
    show_labelled(console, "pictures", f"{into / 'latency.png'}, {into / 'latency.html'}")


def exit_with(message: str, code: int) -> NoReturn:
    click.echo(message, err=True)
    sys.exit(code)
