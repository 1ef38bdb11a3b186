"""`python -m tests.soak.semaphores`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.faults.previous import full_name, previous_packages
from tests.harness.campaign import Report, main, parser_for
from tests.soak.semaphores.campaign import Semaphores


def run(folder: Path, options: argparse.Namespace) -> Report:
    former = previous_packages(full_name(options.beside)) if options.beside else None
    campaign = Semaphores(folder, options.seed, former=former, lifetime_s=int(options.seconds) + 600)
    return campaign.run(seconds=options.seconds)


if __name__ == "__main__":
    parser = parser_for(__package__, "Kill, freeze and depose processes that crowd semaphores and a lock.")
    parser.add_argument("--seconds", type=float, default=120.0, help="after which it ends")
    parser.add_argument("--beside", metavar="COMMIT", help="a release with semaphores, which two of five processes run")
    sys.exit(main(parser, run))
