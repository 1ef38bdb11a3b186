"""Runs the model with all rules, then with each disabled: `python -m tests.model.postgresql`."""

import argparse
import sys

from .rules import NOT_REACHED, RULES
from .world import first_fault


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.model.postgresql", description=__doc__)
    parser.add_argument("--schedules", type=int, default=20_000, help="at most, for each line")
    parser.add_argument("--only", nargs="+", choices=["all", *RULES], default=["all", *RULES], metavar="RULE")
    arguments = parser.parse_args()
    surprises = 0
    for name in arguments.only:
        found = first_fault(range(arguments.schedules), None if name == "all" else name)
        outcome = f"seed {found[0]}: {found[1]}" if found else f"no fault in {arguments.schedules:,} schedules"
        print(f"{'with all rules' if name == 'all' else f'without {name}':28} {outcome}", flush=True)
        surprises += (found is None) != (name == "all") and name not in NOT_REACHED
    return int(surprises > 0)


if __name__ == "__main__":
    sys.exit(main())
