"""Test support: `Cluster` for any test framework, and the pytest fixtures `tenure_store` and `tenure_cluster`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tenure.testing.cluster import Cluster

__all__ = ["Cluster"]


def __getattr__(name: str) -> Any:
    """The compiled core is loaded with the first use of a cluster, not by every run of pytest."""
    if name == "Cluster":
        from tenure.testing.cluster import Cluster

        return Cluster
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
