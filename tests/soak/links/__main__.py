"""`python -m tests.soak.links`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.faults.previous import full_name, previous_packages
from tests.harness.campaign import Report, main, parser_for
from tests.soak.links.campaign import FaultyLinks


def run(folder: Path, options: argparse.Namespace) -> Report:
    former = {1: previous_packages(full_name(options.beside))} if options.beside else {}
    campaign = FaultyLinks(folder, options.seed, tls=options.tls, former=former, lifetime_s=int(options.seconds) + 900)
    return campaign.run(seconds=options.seconds)


if __name__ == "__main__":
    parser = parser_for(__package__, "Take down, silence and slow the links between three real members.")
    parser.add_argument("--seconds", type=float, default=300.0, help="after which it ends")
    parser.add_argument("--tls", action="store_true", help="the members share a secret")
    parser.add_argument("--beside", metavar="COMMIT", help="one member runs that release")
    sys.exit(main(parser, run))
