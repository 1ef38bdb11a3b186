"""Fault injection for the PostgreSQL backend: `python -m tests.soak.postgresql --operations 100000 --seed 1`.

Eight instances read, write, count and lock. They are killed and frozen. The server crashes, its synchronous standby is
promoted, and statements and replies are lost or late. An administrator rebuilds, restores and moves the database,
makes it read-only, and rotates the password. An application uses the same server, which has two connections for each
instance. The history must be linearizable, lock tokens must be unique, and no application query may fail.
"""

import argparse
import sys
from pathlib import Path

from tests.harness.campaign import Report, main, parser_for
from tests.soak.postgresql.campaign import FaultsOfPostgresql


def run(folder: Path, options: argparse.Namespace) -> Report:
    report = FaultsOfPostgresql(folder, options.seed).run(operations=options.operations, limit_s=60 * options.minutes)
    if report.operations["answered"] < options.operations:
        report.slow.append("too few operations were answered in time")
    return report


if __name__ == "__main__":
    parser = parser_for(__package__, __doc__)
    parser.add_argument("--operations", type=int, default=100_000, help="that were answered")
    parser.add_argument("--minutes", type=float, default=30, help="at most")
    sys.exit(main(parser, run))
