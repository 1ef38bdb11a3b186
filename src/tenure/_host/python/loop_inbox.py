"""The Python exports of `loop_inbox.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import LoopInbox
