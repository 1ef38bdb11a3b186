"""`Dispatcher`: what a store in a member's own process needs from its `Coordinator`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

from tenure.coordinator.backend import Requests
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure._core.fence import ClosableFence
    from tenure.engine.aio import AsyncEngine
    from tenure.engine.protocol import Engine, ProposalResult

__all__ = ["awaited"]


class Dispatcher(Requests, Protocol):
    """Carries requests and fences reads. `Coordinator` documents the calls."""

    engine: Engine
    fence: ClosableFence | None
    how: Mapping[str, Any]

    def try_lease_read(self) -> int | None: ...
    def linearizable_read(self, timeout: float | None = None) -> int: ...
    def dispatch(self, command: bytes, *, timeout: float | None = None) -> ProposalResult: ...


def awaited(engine: Engine) -> AsyncEngine:
    """Return an engine's calls for asyncio.

    Raises:
        InvalidArgument: it has none.
    """
    found: AsyncEngine | None = getattr(engine, "aio", None)
    if found is None:
        raise InvalidArgument("this engine has no calls for asyncio", field="engine")
    return found
