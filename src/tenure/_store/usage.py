"""The Python exports of `usage.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import evictable_bytes_of, evicted_keys_of, lasting_bytes_of, memory_of, pins_of
