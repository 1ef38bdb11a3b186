"""The Python exports of `first_release.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import EarlierMachine
