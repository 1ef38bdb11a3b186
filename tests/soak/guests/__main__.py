"""`python -m tests.soak.guests`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.guests.campaign import Guests


def run(folder: Path, options: argparse.Namespace) -> Report:
    return Guests(folder, options.seed).run(seconds=60 * options.minutes)


if __name__ == "__main__":
    parser = parser_for(__package__, "Flags, limits and locks in twelve gunicorn workers, under faults.")
    parser.add_argument("--minutes", type=float, default=10.0, help="after which no further fault begins")
    sys.exit(main(parser, run))
