"""Faults against a store in PostgreSQL: `python -m tests.soak.postgresql --operations 100000 --seed 1`.

Eight instances read, write, count and lock. They are killed and frozen. The server crashes, its synchronous standby is
promoted, and statements and replies are lost or late. Every answer must be explained, and no lock may have two holders.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path

from tests.soak.postgresql.campaign import run


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak.postgresql", description=__doc__)
    parser.add_argument("--operations", type=int, default=100_000, help="that were answered")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=30, help="at most")
    arguments = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="tenure-campaign-"))
    print(f"the diaries are in {folder}", flush=True)
    verdict = run(folder, arguments.operations, arguments.seed, arguments.minutes * 60)
    print(verdict)
    return int(bool(verdict.complaints) or verdict.answered < arguments.operations)


if __name__ == "__main__":
    sys.exit(main())
