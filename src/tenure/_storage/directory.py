"""What Python uses of `directory.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import DirectoryLock, identity_of
