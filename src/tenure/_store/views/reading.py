"""The Python exports of `reading.pyx`."""

# ruff: noqa: F401
from tenure._store.views.compiled import UNDECIDED, Answer, LocalView, View
