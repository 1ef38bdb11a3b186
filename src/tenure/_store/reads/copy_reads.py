"""The Python exports of `copy_reads.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import PREFIXES, CopyCell, CopyReader, CopyUse
