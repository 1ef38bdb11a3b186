"""The Python exports of `membership_status.pyx`."""

# ruff: noqa: F401
from tenure._raft.compiled import founding_payload
