"""Runs every scenario with all rules, and then disables each rule: `python -m tests.model.groups`."""

import argparse
import sys

from .rules import RULES
from .scenarios import SCENARIOS
from .search import explore


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.model.groups", description=__doc__)
    parser.add_argument("--without", choices=RULES, metavar="RULE", help="print the shortest run that fails without it")
    if name := parser.parse_args().without:
        _, fault = explore(SCENARIOS[RULES[name].scenario], name)
        print(RULES[name].says, *(fault.run if fault else ["no fault"]), sep="\n    ")
        return int(fault is None)
    surprises = 0
    for name, scenario in SCENARIOS.items():
        states, fault = explore(scenario)
        print(
            f"{name:32} {fault.kind if fault else 'holds'} ({states:,} states)",
            *fault.run if fault else (),
            sep="\n    ",
        )
        surprises += fault is not None
    for name, rule in RULES.items():
        _, fault = explore(SCENARIOS[rule.scenario], name)
        print(f"without {name:24} {f'{fault.kind} after {len(fault.run)} steps' if fault else 'NO FAULT'}")
        surprises += fault is None or fault.kind != rule.fault
    return int(surprises > 0)


if __name__ == "__main__":
    sys.exit(main())
