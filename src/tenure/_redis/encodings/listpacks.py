"""The Python exports of `listpacks.pyx`."""

# ruff: noqa: F401
from tenure._redis.encodings.compiled import elements_of
