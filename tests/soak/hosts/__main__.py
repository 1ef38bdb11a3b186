"""`python -m tests.soak.hosts`; see `campaign.py`."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tests.soak.hosts.campaign import run


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.soak.hosts", description="The faults of hosts, over three machines with workers."
    )
    parser.add_argument("--operations", type=int, default=100_000, help="at least this many are answered")
    parser.add_argument("--rounds", type=int, default=4, help="each fault comes at least this often")
    parser.add_argument("--seconds", type=float, default=900.0, help="after which it ends in any case")
    parser.add_argument("--seed", type=int, default=1, help="what the clients' choices and the faults are drawn from")
    parser.add_argument("--reads", choices=["lease", "everywhere"], default="lease", help="the members' setting")
    parser.add_argument("--keep", type=Path, help="copy histories and logs there when something is wrong")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tenure-hosts-") as place:
        result = run(
            Path(place),
            operations=given.operations,
            rounds=given.rounds,
            seconds=given.seconds,
            seed=given.seed,
            reads=given.reads,
        )
        if result.wrong and given.keep is not None:
            shutil.copytree(place, given.keep, dirs_exist_ok=True)
    print(result)
    return 1 if result.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
