"""The Python exports of `read_source.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import ReadHandle, ReadSource
