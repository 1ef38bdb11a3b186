"""The Python exports of `lease.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import Lease
