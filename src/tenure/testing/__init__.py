"""Testing tools: an in-memory store (`sandbox`), an in-process `Cluster`, and pytest fixtures for both.

The classes are imported lazily, so that pytest runs that never use a store do not load the compiled core.
"""

from tenure._sandbox.isolation import sandbox
lazy from tenure._sandbox.sandbox import Sandbox
lazy from tenure.testing.cluster import Cluster

__all__ = ["Cluster", "Sandbox", "sandbox"]
