"""The Python exports of `space.pyx`."""

# ruff: noqa: F401
from tenure._store.tree.compiled import with_shared_addresses
