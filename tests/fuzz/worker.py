"""Runs one target under libFuzzer: `python -m tests.fuzz.worker TARGET [libFuzzer's arguments]`.

`python -m tests.fuzz` starts it with the required environment. libFuzzer exits the process when it finishes.
"""

import ctypes
import os
import sys

from tests.fuzz.build import engine_library
from tests.fuzz.inputs import KEPT

from tenure._dev.fuzz import targets
from tenure._redis.scripting.script_runs import limit_scripts

SCRIPT_MS = 20  # mutated scripts can loop forever


def main() -> int:
    os.unsetenv("LD_PRELOAD")  # if the symbolizer inherits this, it can deadlock on exit and keep our output open
    name = sys.argv[1]
    target = targets.addresses(name)
    limit_scripts(SCRIPT_MS, SCRIPT_MS)
    for seed in (KEPT / name).glob("seed-*"):
        targets.run(name, seed.read_bytes())  # warm up: permanent allocations happen here
    engine = ctypes.CDLL(str(engine_library()))
    engine.tenure_fuzz.argtypes = [
        ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_uint64, ctypes.c_uint64,
    ]  # fmt: skip
    arguments = [name, f"-max_len={target.longest_input}", *sys.argv[2:]]
    argv = (ctypes.c_char_p * (len(arguments) + 1))(*(argument.encode() for argument in arguments), None)
    return engine.tenure_fuzz(
        len(arguments), argv, target.run, target.reseal or None, target.bytes_per_byte, target.base_bytes
    )


if __name__ == "__main__":
    sys.exit(main())
