"""The Python exports of `resp_driver.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import ProtocolError, RequestParser, encode_reply, format_integer, parse_integer
