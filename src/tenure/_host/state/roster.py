"""What Python uses of `roster.pyx`."""

# ruff: noqa: F401
from tenure._host.state.compiled import RosterError, RosterView
