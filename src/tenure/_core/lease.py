"""What Python uses of `lease.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import Lease
