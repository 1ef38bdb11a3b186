"""The Python exports of `inspection.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import WHAT, LogReader, intact_batches, intact_header
