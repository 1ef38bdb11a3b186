"""The Python exports of `lease_reads.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import LeaseReads, ReaderCell
