"""The result types of operations: an immediate response, or work to run in one transaction.

Operations first validate everything that does not need the store. Their work may be done more than once, so it must
have no side effects other than its writes to the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.adapters.space import Reader, Writer

__all__ = ["Answer", "Read", "RequestContext", "Write"]

Answer: TypeAlias = dict[str, Any]


class Read(NamedTuple):  # created per request, and faster to create than a dataclass
    """Work that only reads."""

    work: Callable[[Reader], Answer]
    consistent: bool = True


class Write(NamedTuple):
    """Work that may change something."""

    work: Callable[[Writer], Answer]


class RequestContext(NamedTuple):
    """The information that an operation needs in addition to the request body."""

    now: float
    region: str
    account: str
    address: str
