"""The Python exports of `host_driver.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import HostDriver
