"""The Python exports of `openssl.pyx`."""

# ruff: noqa: F401
from tenure._net.compiled import NAMES, SYSTEM_LIBRARIES
