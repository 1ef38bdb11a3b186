"""The result types of operations: an immediate answer, or work to run in one transaction.

Operations check what can be checked without the store when they are called. Their work may be done more than once, so
it has no effects but its answer and what it writes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.coordinator.adapter_store import Reader, Writer

__all__ = ["Answer", "Circumstances", "Read", "Write"]

Answer: TypeAlias = dict[str, Any]


class Read(NamedTuple):  # created per request, and faster to create than a dataclass
    """Work that only reads."""

    work: Callable[[Reader], Answer]
    consistent: bool = True


class Write(NamedTuple):
    """Work that may change something."""

    work: Callable[[Writer], Answer]


class Circumstances(NamedTuple):
    """What an operation may know besides its request."""

    now: float
    region: str
    account: str
    address: str
