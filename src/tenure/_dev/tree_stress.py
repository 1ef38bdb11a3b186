"""The Python exports of `tree_stress.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import HeldMap, NumberQueue, VersionedMap, limit_allocator, slabs_taken, store_fault
