"""The Python exports of `json_reads.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import JsonReads
