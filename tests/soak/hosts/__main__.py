"""`python -m tests.soak.hosts`; see `campaign.py`."""

import argparse
import sys
from pathlib import Path

from tests.faults.previous import full_name, previous_packages
from tests.harness.campaign import Report, main, parser_for
from tests.soak.hosts.campaign import FaultsOfHosts


def run(folder: Path, options: argparse.Namespace) -> Report:
    former = previous_packages(full_name(options.beside), commands=True) if options.beside else None
    lifetime_s = int(options.seconds) + 600
    campaign = FaultsOfHosts(folder, options.seed, reads=options.reads, lifetime_s=lifetime_s, former=former)
    return campaign.run(rounds=options.rounds, operations=options.operations, limit_s=options.seconds)


if __name__ == "__main__":
    parser = parser_for(__package__, "The faults of hosts, over three machines with workers.")
    parser.add_argument("--operations", type=int, default=100_000, help="at least this many are answered")
    parser.add_argument("--rounds", type=int, default=4, help="each fault comes at least this often")
    parser.add_argument("--seconds", type=float, default=900.0, help="after which it ends in any case")
    parser.add_argument("--reads", choices=["lease", "everywhere"], default="lease", help="the members' setting")
    parser.add_argument("--beside", metavar="COMMIT", help="a release with `cached`, which two further workers run")
    sys.exit(main(parser, run))
