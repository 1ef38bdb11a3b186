"""The Python exports of `error.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import REMEDIES, owner_of
