"""The Python exports of `handshake_driver.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import PROTOCOL_VERSION, REFUSAL_NAMES, build_hello, build_refused, parse_hello, parse_refused
