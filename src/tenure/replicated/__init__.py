"""Replicate your own class: `Replicated` runs a member, and `command` marks the methods that change the state."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure._installation import require_compiled_core
from tenure.replicated._commands import command
from tenure.replicated._local import local
from tenure.replicated._workload import workload

if TYPE_CHECKING:
    from tenure.replicated._replicated import AsyncReplicated, Replicated

__all__ = ["AsyncReplicated", "Replicated", "command", "local", "workload"]

if not TYPE_CHECKING:  # a type checker would take any misspelled name for valid

    def __getattr__(name: str) -> Any:
        """Load compiled code only for a member, so that a class with commands can be imported on any system."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        require_compiled_core()
        from tenure.replicated import _replicated

        return getattr(_replicated, name)
