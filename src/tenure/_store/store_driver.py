"""The Python exports of `store_driver.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import HostDriver, StoreDriver, StoreFull, is_entry
