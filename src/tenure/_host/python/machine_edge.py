"""The Python exports of `machine_edge.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import DUMP, ENTRIES, MESSAGE, RESTORE, STUCK, MachineEdge, SnapshotPieces
