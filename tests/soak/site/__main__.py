"""`python -m tests.soak.site`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.site.campaign import Site


def run(folder: Path, options: argparse.Namespace) -> Report:
    return Site(folder, options.seed, job_s=options.job_seconds).run(seconds=60 * options.minutes)


if __name__ == "__main__":
    parser = parser_for(__package__, "The Django example on three members, with recycled workers and a long job.")
    parser.add_argument("--minutes", type=float, default=10.0, help="after which no further fault begins")
    parser.add_argument("--job-seconds", type=float, default=60.0, help="how long each scheduled run takes")
    sys.exit(main(parser, run))
