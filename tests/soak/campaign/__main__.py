"""`python -m tests.soak.campaign`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.campaign.campaign import EveryFault


def run(folder: Path, options: argparse.Namespace) -> Report:
    campaign = EveryFault(folder, options.seed, reads=options.reads, lifetime_s=int(options.seconds) + 600)
    return campaign.run(operations=options.operations, limit_s=options.seconds)


if __name__ == "__main__":
    parser = parser_for(__package__, "Every fault at once, over three real members.")
    parser.add_argument("--operations", type=int, default=100_000, help="after which it ends")
    parser.add_argument("--seconds", type=float, default=600.0, help="after which it ends in any case")
    parser.add_argument("--reads", choices=["lease", "everywhere"], default="lease", help="the members' setting")
    sys.exit(main(parser, run))
