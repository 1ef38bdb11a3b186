"""`python -m tests.soak.hosts`; see `campaign.py`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.hosts.campaign import FaultsOfHosts


def run(folder: Path, options: argparse.Namespace) -> Report:
    campaign = FaultsOfHosts(folder, options.seed, reads=options.reads, lifetime_s=int(options.seconds) + 600)
    return campaign.run(rounds=options.rounds, operations=options.operations, limit_s=options.seconds)


if __name__ == "__main__":
    parser = parser_for(__package__, "The faults of hosts, over three machines with workers.")
    parser.add_argument("--operations", type=int, default=100_000, help="at least this many are answered")
    parser.add_argument("--rounds", type=int, default=4, help="each fault comes at least this often")
    parser.add_argument("--seconds", type=float, default=900.0, help="after which it ends in any case")
    parser.add_argument("--reads", choices=["lease", "everywhere"], default="lease", help="the members' setting")
    sys.exit(main(parser, run))
