"""The Python exports of `native_reads.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import member_source, point_at_member
