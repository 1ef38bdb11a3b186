"""`Servers`: which PostgreSQL an instance accepts, and the epoch that a new one begins (rules 17 to 19, and 21)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._postgresql.rows import Epoch, Server
from tenure._postgresql.troubles import Trouble

if TYPE_CHECKING:
    from tenure._postgresql.copy import Copy

__all__ = ["Servers", "next_epoch"]

LEAP = 1 << 32  # of the versions, if the database's clock is not above them
REPLACED = (
    "the server is a former primary: point the address at the present one. If you mean to go back, restart this process"
)


class Servers:
    """The log says which of two servers is newer. The order in which an instance meets them says nothing.

    Attributes:
        present: the last one that it has accepted.
    """

    def __init__(self) -> None:
        self.present = Server()
        self._refused: tuple[bytes, int] | None = None  # so that its store is not loaded again at each attempt

    def accept(self, server: Server, own: Epoch) -> None:
        """Raises `Trouble` for a server that is known to precede the epoch of the instance's copy."""
        # Servers made from one image have the same system. Only physical copies also share the table's number.
        is_related = (server.system, server.table) == (own.server.system, own.server.table)
        is_older_timeline = is_related and 0 < server.timeline < own.server.timeline
        if is_older_timeline or self._refused == (server.identity, own.first_version):
            raise Trouble(REPLACED)
        self.present = server

    def compare(self, found: Epoch, own: Epoch) -> None:
        """The present server lacks the copy's last row, and its log ends in the epoch `found`. Raises `Trouble`.

        A promoted or restored server has an epoch that was written elsewhere, or a later one. A former primary still
        has its own.
        """
        server = self.present
        if (
            is_same(server, found.server)
            and not is_same(server, own.server)
            and found.first_version < own.first_version
        ):
            self.present, self._refused = Server(), (server.identity, own.first_version)
            raise Trouble(REPLACED)


def is_same(server: Server, former: Server) -> bool:
    return server.identity == former.identity or server.continues(former)


def next_epoch(copy: Copy, server: Server, clock_ms: int, pause_ends_ms: int) -> Epoch:
    """Return the epoch that follows the copy's last row.

    Its versions begin at the database's clock in microseconds, and so above those of lost rows that nobody has seen.
    """
    assert copy.ledger is not None
    former, highest = copy.ledger.epoch, max(copy.shown.version, copy.driver.version)
    version = clock_ms * 1000 if clock_ms * 1000 > highest else highest + LEAP
    has_all_locks = not copy.has_gone_back and (former.version == 0 or server.continues(former.server))
    grants_from_ms = former.grants_from_ms if has_all_locks else max(former.grants_from_ms, pause_ends_ms)
    return Epoch(version, grants_from_ms, server, former.first_version if has_all_locks else 0)
