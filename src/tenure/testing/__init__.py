"""Testing tools: an in-memory store (`sandbox`), an in-process `Cluster`, and pytest fixtures for both."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from tenure.testing._isolation import sandbox
lazy from tenure.testing._sandbox import Sandbox
lazy from tenure.testing.cluster import Cluster

__all__ = ["Cluster", "Sandbox", "sandbox"]

_MODULE_OF = {"Cluster": "tenure.testing.cluster", "Sandbox": "tenure.testing._sandbox"}


def __getattr__(name: str) -> Any:
    """Import lazily, so that pytest runs that never use a store do not load the compiled core."""
    if name not in _MODULE_OF:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULE_OF[name]), name)
