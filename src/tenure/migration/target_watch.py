"""`TargetWatch`: detects key changes in the target, using client-side caching invalidation messages.

Clients must not write to the target of an import. If one does anyway, the changed keys must be compared again.
"""

from tenure.migration.connection import Connection, Interrupted
from tenure.migration.large_values import first_error
from tenure.migration.report import MigrationError


class TargetWatch:
    """A connection that is notified of every changed key. Notifications name the key but not its database."""

    def __init__(self, url: str) -> None:
        """Start watching. Raises `MigrationError` if the target refuses."""
        self._connection = connection = Connection(url)
        replies = connection.run([(b"CLIENT", b"ID")])
        if not first_error(replies):
            tracking = (b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"REDIRECT", b"%d" % replies[0])
            replies = connection.run([tracking, (b"SUBSCRIBE", b"__redis__:invalidate")])
        if error := first_error(replies):
            connection.close()
            raise MigrationError(f"{connection.name} rejected CLIENT TRACKING or SUBSCRIBE ({error})")

    def close(self) -> None:
        """Stop watching."""
        self._connection.close()

    def changed(self) -> list[bytes] | None:
        """Return the keys changed since the last call, or None if there is no way to tell which changed."""
        names: list[bytes] = []
        try:
            (reply,) = self._connection.run([(b"PING",)])
            while reply[0] == b"message" and reply[2] is not None:
                names += reply[2]
                reply = self._connection.receive()
        except Interrupted:
            return None
        return names if reply[0] == b"pong" else None
