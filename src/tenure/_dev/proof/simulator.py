"""The Python exports of `simulator.pyx`."""

# ruff: noqa: F401
from tenure._dev.proof.compiled import (
    COUNTERS,
    FAULTS,
    INPUTS,
    MESSAGES,
    OPERATIONS,
    ROLES,
    STATUSES,
    VIAS,
    VIOLATIONS,
    Simulator,
)
