"""The Python exports of `rdb.pyx`."""

# ruff: noqa: F401
from tenure._redis.encodings.compiled import crc64, decompress, sealed
