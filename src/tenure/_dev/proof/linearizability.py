"""The Python exports of `linearizability.pyx`."""

# ruff: noqa: F401
from tenure._dev.proof.compiled import ABSENT, INTEGER_BOUND, NOT_INTEGER, UNNAMED, check
