"""The Python exports of `held_state.pyx`."""

# ruff: noqa: F401
from tenure._store.views.compiled import Snapshot
