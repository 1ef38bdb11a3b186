"""The Python exports of `state_machine.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import NativeMachine
