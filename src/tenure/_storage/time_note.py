"""The Python exports of `time_note.pyx`."""

# ruff: noqa: F401
from tenure._storage.compiled import read_note, write_note
