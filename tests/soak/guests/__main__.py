"""`python -m tests.soak.guests`; see `campaign.py`."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tests.soak.guests.campaign import run


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.soak.guests",
        description="Flags, limits and locks in twelve gunicorn workers, under faults.",
    )
    parser.add_argument("--minutes", type=float, default=10.0, help="after which no further fault begins")
    parser.add_argument("--seed", type=int, default=1, help="what the faults are drawn from")
    parser.add_argument("--keep", type=Path, help="copy diaries and logs there when something is wrong")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tenure-guests-") as place:
        result = run(Path(place), seconds=60 * given.minutes, seed=given.seed)
        has_failed = bool(result.wrong or result.late or not result.delays_s)
        if has_failed and given.keep is not None:
            shutil.copytree(place, given.keep, dirs_exist_ok=True, ignore=shutil.ignore_patterns("data"))
    print(result)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
