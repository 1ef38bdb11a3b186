"""Copies the marks with which the admin page hides secret settings (see `_services/settings/secrets.py`).

The marks are locks, so they are not among the keys. Without them, the target's pages would show the secrets until a
program declares its settings there. So they are written before the keys.
"""

lazy from collections.abc import Iterable

from tenure._api.codec import locks
from tenure._api.holders import held_from, holders_command, notice_request
from tenure._api.snapshots import span
from tenure._services.settings.secrets import MARK_PREFIX, MARK_TTL_S, marked_key
from tenure.migration.connection import ErrorReply
from tenure.migration.holds import acquire_all
from tenure.migration.report import MigrationError
lazy from tenure.migration.server import Server

__all__ = ["list_marks", "write_marks"]


def list_marks(source: Server) -> set[bytes]:
    """Return the names of the marks in all groups. Only a tenure store has any."""
    first, end = span(MARK_PREFIX, None, None)
    marks: set[bytes] = set()
    for reply in source.run_in_each_group(tuple(holders_command(first, end or b""))) if source.is_tenure else ():
        if isinstance(reply, ErrorReply):
            raise MigrationError(f"{source.name} rejected TENURE.HOLDERS, which lists the secret settings: {reply}")
        marks.update(held_from(row).name for row in reply)
    return marks


def write_marks(marks: Iterable[bytes], target: Server) -> None:
    """Write each mark to the groups that may own its keys, if the target is a tenure store. Safe to repeat."""
    requests: list[tuple[int, bytes]] = []
    for mark in sorted(marks):
        if target.is_tenure and mark.startswith(MARK_PREFIX):  # a file must not be able to take other locks
            groups = range(len(target.groups)) if (key := marked_key(mark)) is None else [target.owner_of(key)]
            requests += [(group, notice_request(locks.ACQUIRE, mark, MARK_TTL_S)) for group in groups]
    if error := acquire_all(target, requests):
        raise MigrationError(f"{target.name} rejected TENURE.CALL, which marks the secret settings: {error}")
