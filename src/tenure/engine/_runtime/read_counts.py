"""Counts the consistent reads that the DynamoDB adapter serves, for the member's metrics."""


class ReadCounts:
    """Read counters that any thread may update. There is no lock, so a concurrent increment can be lost.

    Attributes:
        hits: reads served under a lease or a grant.
        misses: reads that had to wait for other members.
    """

    def __init__(self) -> None:
        self.hits = 0
        self.misses = 0
