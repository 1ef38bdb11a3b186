"""Compares the CPU time of a process that opens a store and writes a key with one that imports asyncio and ssl.

Runs are interleaved, and the pair with the median ratio is shown. The target ratio is 2. Both use cached bytecode, as
after `pip install`. Use `python -X importtime` for a breakdown.
"""

import os
import resource
import subprocess
import sys
import tempfile

import options

from tenure._bench.timing import median_round

GOAL = 2.0
REFERENCE = "import asyncio, ssl"
PROGRAM = """
import sys, tenure
with tenure.open(sys.argv[1]) as store:
    store["key"] = b"value"
"""


def children_ms() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (used.ru_utime + used.ru_stime) * 1e3


def processor_ms(program: str) -> float:
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    with tempfile.TemporaryDirectory() as folder:
        before = children_ms()
        subprocess.run([sys.executable, "-c", program, f"{folder}/data"], env=environment, check=True)
        return children_ms() - before


def main() -> None:
    rounds = 1 if options.is_quick(__doc__) else 21
    processor_ms(PROGRAM)  # warm the bytecode cache
    own, reference = median_round((processor_ms(PROGRAM), processor_ms(REFERENCE)) for _ in range(rounds))
    ratio = own / reference
    print(f"{REFERENCE:22} {reference:6.1f} ms")
    print(f"{'open, write, close':22} {own:6.1f} ms")
    print(f"{'ratio':22} {ratio:6.2f}      goal {GOAL:g}   {'met' if ratio <= GOAL else 'MISSED'}")


if __name__ == "__main__":
    main()
