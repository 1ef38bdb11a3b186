"""`ReadCounts`: the result of a coordinator's `read_counts`."""

from typing import NamedTuple


class ReadCounts(NamedTuple):
    """How a coordinator's linearizable reads were served.

    Attributes:
        hits: reads that a lease or a read grant covered.
        misses: reads that waited for a quorum. Concurrent ones share their messages.
    """

    hits: int
    misses: int
