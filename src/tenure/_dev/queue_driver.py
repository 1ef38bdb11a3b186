"""The Python exports of `queue_driver.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import PointerQueue
