"""The Python exports of `reserve.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import must_refuse
