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
    """Those that an instance has met.

    Attributes:
        present: the last one that it has accepted.
    """

    def __init__(self) -> None:
        self.present = Server()
        self._replaced: set[bytes] = set()
        self._timelines: dict[int, int] = {}  # the newest of each system

    def accept(self, server: Server) -> None:
        """Raises `Trouble` for a server that another one has replaced."""
        if server.identity in self._replaced or 0 < server.timeline < self._timelines.get(server.system, 0):
            raise Trouble(REPLACED)
        if server.identity != self.present.identity:
            self._replaced.add(self.present.identity)
            self.present = server
            self._timelines[server.system] = server.timeline or self._timelines.get(server.system, 0)


def next_epoch(copy: Copy, server: Server, clock_ms: int, pause_ends_ms: int) -> Epoch:
    """Return the epoch that follows the copy's last row.

    Its versions begin at the database's clock in microseconds, and so above those of lost rows that nobody has seen.
    """
    assert copy.ledger is not None
    former, highest = copy.ledger.epoch, max(copy.shown.version, copy.driver.version)
    version = clock_ms * 1000 if clock_ms * 1000 > highest else highest + LEAP
    has_all_locks = not copy.has_gone_back and (former.version == 0 or server.continues(former.server))
    return Epoch(version, former.grants_from_ms if has_all_locks else max(former.grants_from_ms, pause_ends_ms), server)
