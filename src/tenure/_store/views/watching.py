"""The Python exports of `watching.pyx`."""

# ruff: noqa: F401
from tenure._store.views.compiled import Forgotten, Interest, Watcher, journal_version
