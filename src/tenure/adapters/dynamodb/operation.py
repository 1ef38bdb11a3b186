"""The types that an operation can return: an immediate response, or a `work` function to run in one transaction.

An operation first validates what it can without reading the store. Its `work` function may be called more than once, so
it must have no side effects other than writing to the store.
"""

from typing import Any, NamedTuple
lazy from collections.abc import Callable

lazy from tenure.adapters.space import Reader, Writer

__all__ = ["Answer", "Read", "RequestContext", "Write"]

type Answer = dict[str, Any]


class Read(NamedTuple):  # not a dataclass, which would be slower to create for each request
    """A function to run in a read-only transaction."""

    work: Callable[[Reader], Answer]
    consistent: bool = True


class Write(NamedTuple):
    """A function to run in a read-write transaction."""

    work: Callable[[Writer], Answer]


class RequestContext(NamedTuple):
    """The information that an operation needs in addition to the request body."""

    now: float
    region: str
    account: str
    address: str
