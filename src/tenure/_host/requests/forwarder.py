"""The Python exports of `forwarder.pyx`."""

# ruff: noqa: F401
from tenure._host.requests.compiled import _suspend
