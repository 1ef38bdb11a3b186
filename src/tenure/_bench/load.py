"""Re-exports the Python API of `load.pyx`."""

# ruff: noqa: F401
from tenure._bench.compiled import LOAD_READ as READ
from tenure._bench.compiled import LOAD_WRITE as WRITE
from tenure._bench.compiled import (
    Commands,
    apply_all,
    clock_loop_ns,
    evaluated,
    fence_loop_ns,
    get_loop_ns,
    one_by_one,
    ordered_map_ns,
    together,
)
