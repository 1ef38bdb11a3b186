"""Re-exports the Python API of `skeleton.pyx`."""

# ruff: noqa: F401
from tenure._bench.compiled import SKELETON_READ as READ
from tenure._bench.compiled import SKELETON_WRITE as WRITE
from tenure._bench.compiled import SkeletonHost
