"""The Python exports of `wal.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import WriteAheadLog
from tenure._storage.compiled import crc32c_of as crc32c
