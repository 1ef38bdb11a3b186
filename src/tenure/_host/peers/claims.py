"""The Python exports of `claims.pyx`."""

# ruff: noqa: F401
from tenure._host.peers.compiled import set_reservation_ns
