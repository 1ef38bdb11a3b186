"""The Python exports of `scan_cursors.pyx`."""

# ruff: noqa: F401
from tenure._redis.encodings.compiled import forget_cursors
