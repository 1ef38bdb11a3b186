"""The Python exports of `file_faults.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import KIND_NAMES, UNITS_NS, calls, clear, configure, let_syncs_go, lose_power
