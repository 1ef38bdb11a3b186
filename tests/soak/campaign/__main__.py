"""`python -m tests.soak.campaign`; see `campaign.py`."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tests.soak.campaign.campaign import run


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.soak.campaign", description="Every fault at once, over three real members."
    )
    parser.add_argument("--operations", type=int, default=100_000, help="after which it ends")
    parser.add_argument("--seconds", type=float, default=600.0, help="after which it ends in any case")
    parser.add_argument("--seed", type=int, default=1, help="what the clients' choices and the faults are drawn from")
    parser.add_argument("--reads", choices=["lease", "everywhere"], default="lease", help="the members' setting")
    parser.add_argument("--keep", type=Path, help="copy histories and logs there when something is wrong")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tenure-campaign-") as place:
        result = run(
            Path(place),
            operations=arguments.operations,
            seconds=arguments.seconds,
            seed=arguments.seed,
            reads=arguments.reads,
        )
        if result.wrong and arguments.keep is not None:
            shutil.copytree(place, arguments.keep, dirs_exist_ok=True, ignore=shutil.ignore_patterns("member-?"))
    print(result)
    return 1 if result.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
