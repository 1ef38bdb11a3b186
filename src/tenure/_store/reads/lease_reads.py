"""What Python uses of `lease_reads.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import LeaseReads, ReaderCell
