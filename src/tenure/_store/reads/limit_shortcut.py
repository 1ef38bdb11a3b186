"""The Python exports of `limit_shortcut.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import LimitShortcut, Tally
