"""The Python exports of `buffer_driver.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import ByteBuffer
