"""The Python exports of `state_lock.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import BUSY, LeasedRead, StateLock
