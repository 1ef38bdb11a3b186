"""The Python exports of `frame.pyx`."""

# ruff: noqa: F401
from tenure._net.compiled import HEADER_BYTES, RESULT_NAMES, TYPES, build, parse
