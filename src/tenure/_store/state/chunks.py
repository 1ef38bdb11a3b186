"""The Python exports of `chunks.pyx`."""

# ruff: noqa: F401
from tenure._store.state.compiled import Chunks, Loading, OfStore
