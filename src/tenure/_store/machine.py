"""What Python uses of `machine.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import KeyValueMachine
