"""The Python exports of `links.pyx`."""

# ruff: noqa: F401
from tenure._host.peers.compiled import DIAL_ERRORS, decode_peers
