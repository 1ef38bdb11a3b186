"""The Python exports of `attached.pyx`."""

# ruff: noqa: F401
from tenure._store.views.compiled import LAYOUT, Incompatible
from tenure._store.views.compiled import AttachedReader as Reader
