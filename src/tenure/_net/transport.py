"""The Python exports of `transport.pyx`."""

# ruff: noqa: F401
from tenure._net.compiled import CLOSE_REASON_NAMES
