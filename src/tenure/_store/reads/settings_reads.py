"""The Python exports of `settings_reads.pyx`."""

# ruff: noqa: F401
from tenure._store.reads.compiled import SettingsCell, SettingsReads, read_from
