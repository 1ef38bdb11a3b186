"""`ReadCounts`: how an adapter's consistent reads were fenced, for the metrics of the member that it reads from."""

from __future__ import annotations

__all__ = ["ReadCounts"]


class ReadCounts:
    """Any thread. Counting takes no lock, so two event loops that count at the same instant may lose one.

    Attributes:
        hits: reads that a lease or a grant has covered.
        misses: reads that had to wait for other members.
    """

    def __init__(self) -> None:
        self.hits = 0
        self.misses = 0
