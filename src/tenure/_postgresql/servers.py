"""Handles changes of PostgreSQL server: `ServerTracker` rejects a former primary, and `next_epoch` starts a new epoch.

An *epoch* is the sequence of log rows written on one server between restarts or failovers. Each process builds its
in-memory copy of the store from those rows. See rules 17 to 19 and 21 of docs/internals/design/0020-postgresql.md.
"""

from tenure._postgresql.errors import ServerError
from tenure._postgresql.rows import Epoch, Row, Server, chain_hash
lazy from tenure._postgresql.copy import Copy
lazy from tenure._postgresql.ledger import Ledger
lazy from tenure._postgresql.tables import Tables

# The version increment for a new epoch when the database's clock is too far behind to supply a version.
VERSION_JUMP = 1 << 32
REPLACED_ERROR = (
    "the server is a former primary: point the address at the current primary, "
    "or restart this process if you intend to switch back to this server"
)


class ServerTracker:
    """Tracks which server this process uses.

    Which of two servers is newer depends on the epochs in their logs, not on which was contacted last.

    Attributes:
        present: the most recently accepted server.
    """

    def __init__(self) -> None:
        self.present = Server()
        self._refused: tuple[bytes, int] | None = None  # avoids rereading a refused server's log on each attempt

    async def check(self, tables: Tables, server: Server, own: Ledger | None) -> None:
        """Raise `ServerError` if `server`, which `tables` is connected to, is a former primary.

        `own` is the ledger of this process's copy of the store. A former primary lacks the copy's last row, but a newly
        promoted or restored server may lack it too. The last epoch in the server's log tells them apart: on a former
        primary, that epoch started on the server itself and is older than the copy's epoch.
        """
        if own is None or is_same_server(server, own.epoch.server):
            return
        # Servers built from one image share a system identifier. Only physical copies also share the table number.
        is_related = (server.system, server.table) == (own.epoch.server.system, own.epoch.server.table)
        is_older_timeline = is_related and 0 < server.timeline < own.epoch.server.timeline
        refusal = (server.identity, own.epoch.first_version)
        if is_older_timeline or self._refused == refusal:
            raise ServerError(REPLACED_ERROR, is_replaced=True)
        if (await tables.tail(own.number, own.hash)).outcome in {b"lost", b"cut"}:
            epoch = await last_epoch(tables)
            if is_same_server(server, epoch.server) and epoch.first_version < own.epoch.first_version:
                self._refused = refusal
                raise ServerError(REPLACED_ERROR, is_replaced=True)


async def last_epoch(tables: Tables) -> Epoch:
    """Read the last epoch from a server's log, without loading the store's data."""
    snapshot = await tables.newest_snapshot()
    number, row_hash = snapshot.number, snapshot.hash
    epoch = Row.decode(snapshot.summary).epoch if snapshot.summary else None
    while True:
        reply = await tables.tail(number, row_hash)
        if reply.outcome not in {b"end", b"more"}:
            raise ServerError("the log changed while it was being checked: if this recurs, restore the store")
        for body in reply.bodies():
            number, row_hash, epoch = number + 1, chain_hash(row_hash, body), Row.decode(body).epoch or epoch
        if reply.outcome == b"end":
            return epoch or Epoch()


def is_same_server(server: Server, former: Server) -> bool:
    return server.identity == former.identity or server.continues(former)


def next_epoch(copy: Copy, server: Server, clock_ms: int, pause_ends_ms: int) -> Epoch:
    """Return the epoch that follows the local copy's last row.

    The version jumps to the database's time in microseconds, which exceeds the version of any row that was lost.
    If rows may have been lost, no lock is granted before `pause_ends_ms`.
    """
    assert copy.ledger is not None
    former, highest = copy.ledger.epoch, max(copy.shown.version, copy.driver.version)
    version = clock_ms * 1000 if clock_ms * 1000 > highest else highest + VERSION_JUMP
    has_all_locks = not copy.has_lost_rows and (former.version == 0 or server.continues(former.server))
    grants_from_ms = former.grants_from_ms if has_all_locks else max(former.grants_from_ms, pause_ends_ms)
    return Epoch(version, grants_from_ms, server, former.first_version if has_all_locks else 0)
