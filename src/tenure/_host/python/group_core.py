"""The Python exports of `group_core.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import GroupCore
