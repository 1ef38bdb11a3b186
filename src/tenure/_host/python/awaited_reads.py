"""The Python exports of `awaited_reads.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import AwaitedRead, DirectFence, JoinableFence, MemberFence
