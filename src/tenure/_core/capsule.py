"""The Python exports of `capsule.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import api
