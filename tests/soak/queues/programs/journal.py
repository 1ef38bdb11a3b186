"""Records which jobs were acknowledged and which ran, one line per job."""

import os
import sys
import time
from pathlib import Path

URL = os.environ["REDIS_URL"]


def write(name: str, number: int) -> None:
    with Path(os.environ["JOBS"], name).open("a", encoding="ascii") as file:
        file.write(f"{number}\n")


def add(enqueue) -> None:
    """Enqueue jobs for the command line `add JOBS SECONDS`. Failures are reported, not retried."""
    jobs, seconds = int(sys.argv[2]), float(sys.argv[3])
    began = time.monotonic()
    for number in range(jobs):
        time.sleep(max(0.0, began + seconds * number / jobs - time.monotonic()))
        try:
            enqueue(number)
        except Exception as error:  # noqa: BLE001 -- exception types vary by library
            print("not added:", number, repr(error), flush=True)
        else:
            write("added", number)
