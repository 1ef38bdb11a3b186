"""The Python exports of `endpoint.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import DIAL_ERRORS, Endpoint, decode_message, encode_message, measure_codec
