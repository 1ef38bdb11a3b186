"""The Python exports of `directory.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import DirectoryLock, identity_of
