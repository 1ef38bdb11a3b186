"""The Python exports of `point_reads.pyx`."""

# ruff: noqa: F401
from tenure._dynamodb.compiled import Layout, PointReads
