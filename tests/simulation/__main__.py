"""`python -m tests.simulation [run | long | guards] ...`: the simulator's command line.

`run` (the default) and `long` run one seed after another and then print their coverage. A failing seed is shrunk and
printed as a scenario. `--profile random` draws a different profile for every seed. `guards` prints the guard table.
"""

import argparse
import dataclasses
import json
import sys
import time
from pathlib import Path
lazy from collections.abc import Callable

from tests.simulation.coverage import GRANT_TARGETS, TARGETS, Coverage
from tests.simulation.guards import WITH_GUARD_SEEDS, Row, render_row, summary, table

from tenure.sim.hunting import record_and_shrink
from tenure.sim.profile import PROFILES, Profile, random_profile, with_grants
from tenure.sim.simulation import GUARDS, PLANTED_BUGS, Simulation, SimulationReport
from tenure.sim.text import named

RANDOM = "random"
RANDOM_GRANTS = "random-grants"
# Choices for `Profile.grants_wanted_ns` with `--profile random-grants`. The seed selects one.
GRANTS_WANTED_CHOICES_NS = (10_000_000_000, 2_000_000_000, 200_000_000)


def seeds(text: str) -> range:
    """Parse `A:B` or `A` as a range of seeds."""
    first, _, last = text.partition(":")
    return range(int(first), int(last) if last else int(first) + 1)


def parse_overrides(changes: list[str]) -> dict[str, int]:
    """Parse `--set` options, such as `drop_ppm=1000`, into overrides for profile fields."""
    fields = {field.name for field in dataclasses.fields(Profile)}
    values = {}
    for change in changes:
        name, _, value = change.partition("=")
        if name not in fields:
            raise SystemExit(f"unknown profile field: {name}")
        values[name] = int(value)
    return values


def profile_factory(name: str, changes: dict[str, int]) -> Callable[[int], Profile]:
    """Return a function that gives the profile for a seed."""

    def of(seed: int) -> Profile:
        profile = PROFILES[name] if name in PROFILES else random_profile(seed)
        if name == RANDOM_GRANTS:
            profile = with_grants(profile, GRANTS_WANTED_CHOICES_NS[seed % len(GRANTS_WANTED_CHOICES_NS)])
        return dataclasses.replace(profile, **changes)  # type: ignore[arg-type]

    return of


def coverage_targets(chosen: argparse.Namespace) -> dict[str, int]:
    """Return the coverage targets of a long run."""
    return (
        GRANT_TARGETS if profile_factory(chosen.profile, parse_overrides(chosen.set))(1).grants_wanted_ns else TARGETS
    )


class Progress:
    """Prints progress to standard error. On a terminal, a single line is updated in place."""

    def __init__(self, every_s: float) -> None:
        self.live = sys.stderr.isatty()
        self.begun = time.perf_counter()
        self.every_s = 0.2 if self.live else every_s
        self.next_show_s = 0.0

    @property
    def seconds(self) -> float:
        """The elapsed time."""
        return max(time.perf_counter() - self.begun, 1e-9)

    def show(self, seed: int, coverage: Coverage) -> None:
        """Show the progress, unless it was shown a moment ago."""
        if self.seconds < self.next_show_s:
            return
        self.next_show_s = self.seconds + self.every_s
        count = coverage.counters["operations"]
        line = f"seed {seed}: {count} operations in {self.seconds:.0f} s, {count / self.seconds:.0f}/s, "
        line += f"{coverage.violations} found"
        print(line, end="\r" if self.live else "\n", file=sys.stderr, flush=True)

    def end(self) -> None:
        """Finish the progress line."""
        if self.live:
            print(file=sys.stderr)


def report_coverage(progress: Progress, coverage: Coverage, first: int, last: int, chosen: argparse.Namespace) -> None:
    """Print the coverage, and write it to a file if requested."""
    progress.end()
    targets = coverage_targets(chosen) if chosen.command == "long" else None
    rate = coverage.counters["operations"] / progress.seconds
    print(f"profile {chosen.profile}, seeds {first}:{last + 1}, {chosen.operations} operations each")
    print(f"{progress.seconds:.1f} s, {rate:.0f} operations a second")
    print(coverage.table(targets))
    if chosen.json is not None:
        document = {
            "command": chosen.command,
            "profile": chosen.profile,
            "seeds": [first, last + 1],
            "operations_per_seed": chosen.operations,
            "seconds": round(progress.seconds, 3),
            "operations_per_second": round(rate),
            "targets": targets,
            **coverage.as_json(),
        }
        Path(chosen.json).write_text(json.dumps(document, indent=2) + "\n", encoding="utf-8")


def run_seed(seed: int, profile: Profile, chosen: argparse.Namespace) -> SimulationReport:
    """Run one seed."""
    off = [name for name in chosen.guards_off.split(",") if name]
    workload = named(chosen.workload) if chosen.workload else None
    simulation = Simulation(
        seed, profile, off, invariants=not chosen.no_invariants, trace=chosen.trace, workload=workload
    )
    return simulation.run(operations=chosen.operations)


def show(report: SimulationReport, chosen: argparse.Namespace) -> None:
    """Print the violations and the shrunk scenario."""
    print(report.explain(), flush=True)
    if not chosen.shrink_seconds or not report.violations:
        return
    try:
        failure = record_and_shrink(report, chosen.operations, max_seconds=chosen.shrink_seconds)
    except ValueError as error:
        print(f"not shrunk: {error}")
        return
    print(failure.scenario(workload=chosen.workload))


def run(chosen: argparse.Namespace) -> int:
    """Run the requested seeds."""
    profile_of = profile_factory(chosen.profile, parse_overrides(chosen.set))
    coverage, progress = Coverage(), Progress(5.0)
    seed = chosen.seeds.start
    for seed in chosen.seeds:
        report = run_seed(seed, profile_of(seed), chosen)
        coverage.add(report)
        progress.show(seed, coverage)
        if not report.ok:
            show(report, chosen)
            if not chosen.keep_going:
                break
    report_coverage(progress, coverage, chosen.seeds.start, seed, chosen)
    return 1 if coverage.violations else 0


def long(chosen: argparse.Namespace) -> int:
    """Run seeds until every coverage target is reached."""
    profile_of = profile_factory(chosen.profile, parse_overrides(chosen.set))
    coverage, progress = Coverage(), Progress(10.0)
    seed = chosen.seeds.start
    while True:
        report = run_seed(seed, profile_of(seed), chosen)
        coverage.add(report)
        progress.show(seed, coverage)
        if not report.ok:
            show(report, chosen)
        lacking = coverage.lacking(coverage_targets(chosen))
        if not report.ok or not lacking or progress.seconds > chosen.max_seconds:
            break
        seed += 1
    report_coverage(progress, coverage, chosen.seeds.start, seed, chosen)
    for name, wanted in lacking.items():
        print(f"not reached: {name} {coverage.reached(name):.0f} of {wanted}")
    return 1 if coverage.violations or lacking else 0


def guards(chosen: argparse.Namespace) -> int:
    """Print the guard table, showing each row as soon as it has been computed."""

    def show_row(row: Row) -> None:
        print(render_row(row), flush=True)

    try:
        rows = table([name for name in chosen.only.split(",") if name], seeds=chosen.seeds, on_row=show_row)
    except ValueError as wrong:
        raise SystemExit(str(wrong)) from None
    print(summary(rows))
    if chosen.json is not None:
        document = {"as_expected": all(row.as_expected for row in rows), "rows": [row.as_json() for row in rows]}
        Path(chosen.json).write_text(json.dumps(document, indent=2) + "\n", encoding="utf-8")
    return 0 if all(row.as_expected for row in rows) else 1


def add_world_options(parser: argparse.ArgumentParser, profile: str, operations: int) -> None:
    """Add the options shared by the `run` and `long` commands."""
    parser.add_argument("--profile", choices=[*sorted(PROFILES), RANDOM, RANDOM_GRANTS], default=profile)
    parser.add_argument("--operations", type=int, default=operations, help="client operations per seed")
    parser.add_argument(
        "--guards-off", default="", metavar="H12,...", help=f"any of {', '.join([*GUARDS, *PLANTED_BUGS])}"
    )
    parser.add_argument("--set", action="append", default=[], metavar="FIELD=INTEGER", help="change the profile")
    parser.add_argument("--no-invariants", action="store_true", help="check only the clients' history")
    parser.add_argument("--workload", default="", metavar="MODULE:NAME", help="run your own state machine")
    parser.add_argument("--trace", action="store_true", help="print the last events before a violation")
    parser.add_argument("--json", metavar="FILE", help="write the coverage to this file")
    parser.add_argument(
        "--shrink-seconds", type=float, default=20.0, help="time limit for shrinking a failing run; 0 disables it"
    )


def main(arguments: list[str] | None = None) -> int:
    """Run the command. Returns 1 if a violation was found, or a target was not reached."""
    argv = list(sys.argv[1:] if arguments is None else arguments)
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    run_parser = commands.add_parser("run", help="run the given seeds")
    run_parser.add_argument(
        "--seeds", type=seeds, default=range(1, 11), metavar="A:B", help="seed A, or A up to but excluding B"
    )
    run_parser.add_argument("--keep-going", action="store_true", help="continue after a seed with a violation")
    add_world_options(run_parser, "swarm", 20_000)
    long_parser = commands.add_parser("long", help="run seeds until every coverage target is reached")
    long_parser.add_argument("--seeds", type=seeds, default=range(1, 2), metavar="A", help="the first seed")
    long_parser.add_argument("--max-seconds", type=float, default=24 * 3600.0, help="give up after this long")
    add_world_options(long_parser, RANDOM, 5_000)
    guards_parser = commands.add_parser("guards", help="print, for every hazard, what its guard prevents")
    guards_parser.add_argument("--only", default="", metavar="H01,...", help="run only these hazards")
    guards_parser.add_argument(
        "--seeds", type=int, default=WITH_GUARD_SEEDS, help="number of runs per hazard with the guard on"
    )
    guards_parser.add_argument("--json", metavar="FILE", help="write the table to this file")
    if not argv or (argv[0] not in commands.choices and argv[0] not in ("-h", "--help")):
        argv.insert(0, "run")
    options = parser.parse_args(argv)
    return {"run": run, "long": long, "guards": guards}[options.command](options)


if __name__ == "__main__":
    sys.exit(main())
