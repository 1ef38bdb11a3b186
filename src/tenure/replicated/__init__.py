"""Replicate your own class: `Replicated` runs a member, and `command` marks the methods that change the state."""

from typing import TYPE_CHECKING, Any

from tenure._installation import require_compiled_core
from tenure.replicated._commands import command
from tenure.replicated._local import local
from tenure.replicated._workload import workload

if TYPE_CHECKING:
    from tenure.replicated._replicated import AsyncReplicated, Replicated

__all__ = ["AsyncReplicated", "Replicated", "command", "local", "workload"]

if not TYPE_CHECKING:  # otherwise type checkers would accept any misspelled name

    def __getattr__(name: str) -> Any:
        """Import compiled code lazily, so that a class with commands can be imported on any platform."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        require_compiled_core()
        from tenure.replicated import _replicated

        return getattr(_replicated, name)
