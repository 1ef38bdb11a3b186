"""`KeyWatch`: detects key changes on a server, using client-side caching invalidation messages.

An import watches its target, because keys that a client has changed there must be compared again. It also watches a
source that has no replication stream.
"""

from tenure.migration.connection import Connection, Interrupted
from tenure.migration.large_values import first_error
from tenure.migration.report import MigrationError


class KeyWatch:
    """A connection that is notified of every changed key. Notifications name the key but not its database."""

    def __init__(self, url: str, node: str | None = None) -> None:
        """Start watching. Raises `MigrationError` if the server refuses."""
        self._connection = connection = Connection(url, 0, node)
        # The read confirms our sign-in. Until then, a follower reports the first change as "everything has changed".
        replies = connection.run([(b"CLIENT", b"ID"), (b"DBSIZE",)])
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
