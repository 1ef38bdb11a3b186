"""The Python exports of `read_sets.pyx`."""

# ruff: noqa: F401
from tenure._store.views.compiled import validate_reads
