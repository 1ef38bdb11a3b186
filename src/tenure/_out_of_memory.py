"""The error for a request that a running member has refused because an allocation failed."""

from tenure.errors import Overloaded, StoreFull

__all__ = ["OutOfMemory"]


class OutOfMemory(Overloaded, StoreFull):
    """Documented as `Overloaded`. Also a `StoreFull`, which earlier releases raised for this cause."""
