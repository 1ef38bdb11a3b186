"""The Python exports of `route.pyx`."""

# ruff: noqa: F401
from tenure._net.compiled import DIAL_ERRORS
