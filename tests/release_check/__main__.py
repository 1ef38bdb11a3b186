"""Runs the given parts of the release check (default: all) and prints a summary. `table` prints only the summary.

Different parts may run at the same time. Logs and results are kept in build/release-check, so the table also shows
what earlier runs found. The exit status is 1 if any step has failed on this tree.
"""

import argparse
import sys
from pathlib import Path

from tests.harness.file_lock import one_at_a_time
from tests.harness.tree import ROOT, working_tree
from tests.release_check.parts import Step, parts
from tests.release_check.results import FAILED, Result
from tests.release_check.running import result_file, run_step
from tests.release_check.table import outcome_for, table


def check(folder: Path, known: dict[str, list[Step]], chosen: list[str]) -> int:
    """Run the chosen parts, continuing after failures, and return the exit status."""
    for part in chosen:
        (folder / part).mkdir(parents=True, exist_ok=True)
        with one_at_a_time(folder / part / "lock"):
            for step in known[part]:
                print(f"\n==== {part}: {step.name}", flush=True)
                run_step(folder, part, step)
    tree = working_tree()
    results = {
        (part, step.name): Result.load(result_file(folder, part, step)) for part in known for step in known[part]
    }
    print(f"\n{table(tree, results)}")
    failed = (
        result.outcome == FAILED if part in chosen else outcome_for(tree, result) == FAILED
        for (part, _), result in results.items()
    )
    return int(any(failed))


def main() -> int:
    known = parts()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(known)} or table")
    chosen = parser.parse_args().parts or list(known)
    if unknown := set(chosen) - {*known, "table"}:
        parser.error(f"there is no part {min(unknown)}; the parts are {', '.join(known)}")
    return check(ROOT / "build" / "release-check", known, [part for part in dict.fromkeys(chosen) if part in known])


if __name__ == "__main__":
    sys.exit(main())
