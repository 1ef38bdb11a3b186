"""The Python exports of `roster.pyx`."""

# ruff: noqa: F401
from tenure._host.state.compiled import RosterError, RosterView
