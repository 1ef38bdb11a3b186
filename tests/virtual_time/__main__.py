"""Searches for bugs by running tenure in virtual time. See docs/internals/virtual-time.md."""

import argparse
import contextlib
import dataclasses
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.virtual_time.cases import Case, Result
from tests.virtual_time.requirements import unmet_need
from tests.virtual_time.searches import CYCLIC_SEARCHES, CYCLIC_SEED_COUNT, FULL_SEED_COUNT, run_cases, run_steps
from tests.virtual_time.simulation import Simulation
from tests.virtual_time.summary import Summary


def parse_seeds(text: str) -> range:
    first, _, end = text.partition(":")
    return range(int(first), int(end) if end else int(first) + 1)


def parse_arguments() -> argparse.Namespace:
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("--trace", action="store_true", help="print the whole trace of each run")
    common.add_argument("--jobs", type=int, default=1, help="the number of runs at a time; 0 is one for each core")
    common.add_argument("--package", type=Path, help="test this folder, such as ../other-checkout/src/tenure")
    common.add_argument("--plant", default="", help="add this bug from driver/planted")

    parser = argparse.ArgumentParser(prog="python -m tests.virtual_time", description=__doc__)
    searches = parser.add_subparsers(dest="search", required=True)
    for name, description, choices, faults in [
        ("random", "random workloads and faults", "deployments, workloads or faults", "none, or numbers such as 1,4"),
        ("replacements", "operators' histories around lost disks", "episodes", "none"),
    ]:
        search = searches.add_parser(name, parents=[common], help=description)
        search.add_argument("seeds", type=parse_seeds, help="SEED, or FIRST:END without END")
        search.add_argument("--only", default="", metavar="NAME,...", help=f"choose only from these {choices}")
        search.add_argument("--faults", default="all", help=f"the faults to keep: {faults}")
    deployments = searches.add_parser("deployments", parents=[common], help="a bad release of a class, which is undone")
    deployments.add_argument("seeds", type=parse_seeds, help="SEED, or FIRST:END without END")
    deployments.set_defaults(only="", faults="all")
    for name, description, choices in [
        ("commits", "one fault at one step of a commit over groups", "deployments or workloads"),
        ("bystanders", "the latency of calls beside contenders", "deployments or scenarios"),
        ("mirrors", "watches and settings over groups, with failovers and restores", "deployments or workloads"),
        ("leases", "reads under read_mostly over connections", "deployments"),
        ("pins", "snapshots and listings over connections", "deployments"),
    ]:
        search = searches.add_parser(name, parents=[common], help=description)
        search.add_argument("seeds", type=parse_seeds, help="SEED, or FIRST:END without END")
        search.add_argument("--only", default="", metavar="NAME,...", help=f"choose only from these {choices}")
        search.set_defaults(faults="all")
    steps = searches.add_parser("steps", parents=[common], help="one fault at each step of each rare procedure")
    steps.add_argument("patterns", nargs="*", default=["*"], metavar="PROCEDURE[/FAULT[/STEP]]", help="may contain *")
    steps.add_argument("--sample", type=int, metavar="N", help="try at most N steps for each procedure and fault")
    steps.add_argument("--seed", type=int, default=0, help="choose another interleaving")
    steps.add_argument("--list", action="store_true", help="only list the procedures and their faults")
    everything = searches.add_parser("all", parents=[common], help="all searches at full length")
    everything.add_argument("--first-seed", type=int, default=0)
    return parser.parse_args()


def run_search(arguments: argparse.Namespace, simulations: list[Simulation]) -> Iterator[Result]:
    if arguments.search == "all":
        yield from run_steps(simulations, Case("steps", arguments.first_seed), "*")
        seeds = range(arguments.first_seed, arguments.first_seed + FULL_SEED_COUNT)
        for search in ("deployments", "bystanders", "commits", "mirrors", "leases", "pins", "replacements", "random"):
            count = CYCLIC_SEED_COUNT if search in CYCLIC_SEARCHES else FULL_SEED_COUNT
            yield from run_cases(simulations, [Case(search, seed) for seed in seeds[:count]])
    elif arguments.search == "steps":
        template = Case("steps", arguments.seed, plant=arguments.plant)
        for pattern in arguments.patterns:
            yield from run_steps(simulations, template, pattern, arguments.sample)
    else:
        template = Case(arguments.search, only=arguments.only, faults=arguments.faults, plant=arguments.plant)
        yield from run_cases(simulations, [dataclasses.replace(template, seed=seed) for seed in arguments.seeds])


def print_progress(result: Result, with_trace: bool) -> None:
    if with_trace:
        print(f"{result.trace}\nhashes {result.hashes}")
    if result.case.series and not result.case.step:
        print(f"{result.case.series} has {result.steps} steps", flush=True)
    if result.violations:
        print(f"FAILED {result.case}: {'; '.join(map(str, result.violations))}", flush=True)


def main() -> int:
    arguments = parse_arguments()
    if reason := unmet_need():
        sys.exit(reason)
    summary = Summary()
    with contextlib.ExitStack() as stack:
        jobs = arguments.jobs or len(os.sched_getaffinity(0))
        simulations = [stack.enter_context(Simulation(arguments.package)) for _ in range(jobs)]
        if arguments.search == "steps" and arguments.list:
            print("\n".join(simulations[0].list_series()))
            return 0
        for result in stack.enter_context(contextlib.closing(run_search(arguments, simulations))):
            summary.add(result)
            print_progress(result, arguments.trace)
    if summary.failed_runs:
        print(f"\n{summary.describe_failures()}\n")
    print(summary.describe_totals())
    return 1 if summary.failed_runs else 0


if __name__ == "__main__":
    sys.exit(main())
