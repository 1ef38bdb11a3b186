"""The Python exports of `fence.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import ClosableFence, Fence, FencedRead
