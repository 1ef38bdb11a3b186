"""The Python exports of `footprints.pyx`."""

# ruff: noqa: F401
from tenure._store.views.compiled import look_at
