"""The Python exports of `graph_copy.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import CopyPlan, GraphCopier
