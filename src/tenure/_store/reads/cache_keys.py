"""The Python exports of `cache_keys.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import SimpleKeys
