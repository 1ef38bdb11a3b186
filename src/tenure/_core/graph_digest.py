"""The Python exports of `graph_digest.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import GraphDigest
