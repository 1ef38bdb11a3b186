"""The Python exports of `targets.pyx`."""

# ruff: noqa: F401
from tenure._dev.fuzz.compiled import NAMES, Addresses, InvariantViolated, addresses, reseal, run
