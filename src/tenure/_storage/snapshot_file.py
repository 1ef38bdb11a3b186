"""The Python exports of `snapshot_file.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import SnapshotFolder
