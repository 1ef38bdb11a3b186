"""The Python exports of `exporter.pyx`."""

# ruff: noqa: F401
from tenure._host.attached.compiled import LAYOUT, Exporter
