"""The Python exports of `owner.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import keep_owner
