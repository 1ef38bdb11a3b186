"""What Python uses of `queue_driver.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import PointerQueue
