"""The Python exports of `table.pyx`."""

# ruff: noqa: F401
from tenure._redis.compiled import FLAG_NAMES, GROUP_NAMES, commands
