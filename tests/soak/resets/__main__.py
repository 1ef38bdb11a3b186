"""`python -m tests.soak.resets`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.resets.campaign import BrokenConnections


def run(folder: Path, options: argparse.Namespace) -> Report:
    campaign = BrokenConnections(folder, options.seed, lifetime_s=int(options.seconds) + 600)
    return campaign.run(seconds=options.seconds)


if __name__ == "__main__":
    parser = parser_for(__package__, "Reset connections between three real members, under pipelines and a job queue.")
    parser.add_argument("--seconds", type=float, default=120.0, help="after which it ends")
    sys.exit(main(parser, run))
