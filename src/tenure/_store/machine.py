"""The Python exports of `machine.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import KeyValueMachine
