"""Translates the legacy store's log to the current format, keeping each entry's index and term.

Every member must arrive at the same state and versions, whether it replays the log or starts from a snapshot. An old
snapshot records a log index but no version, so the store's version is set to the index of the last entry. Membership
changes do not count, since they never reach the store. Before the first command the version is 0, as in an empty store.
"""

import hashlib
lazy from collections.abc import Iterable, Iterator

from tenure._raft.membership_status import founding_payload
from tenure.engine._directory.first_store.commands import parse
from tenure.engine._directory.first_store.effects import entry as effects_entry
from tenure.errors import StorageError
lazy from tenure._storage.records import Entry
lazy from tenure.engine._directory.first_store.source import Source
lazy from tenure.engine._directory.first_store.state import FirstStore

NORMAL, FOUNDING = 0, 3

NewEntry = tuple[int, int, bytes, int]  # term, index, data, kind


def group_nonce(cluster_id: bytes) -> int:
    """Derive the nonce that distinguishes this group from others of the same name. Never change this formula."""
    return int.from_bytes(hashlib.sha256(b"upgraded" + cluster_id).digest()[:8], "little") | 1


def has_commands(entries: Iterable[Entry]) -> bool:
    """Whether a log was written by the legacy store rather than by a Python state machine."""
    return any(entry.kind == NORMAL and parse(entry.data) is not None for entry in entries)


def with_founders(source: Source) -> Iterator[NewEntry]:
    """Yield the log, replacing its empty first entry with one that lists the group's founding members.

    Raises:
        StorageError: the first entry is not an empty, normal entry.
    """
    for entry in source.entries:
        if entry.index != 1:
            yield entry.term, entry.index, entry.data, entry.kind
            continue
        if entry.data or entry.kind != NORMAL:
            raise StorageError(
                f"{source.folder}: the first log entry is not in the first release's format", path=str(source.folder)
            )
        nonce = group_nonce(source.cluster_id)
        yield entry.term, 1, founding_payload(nonce, source.roster.base_voters, source.roster.base_learners), FOUNDING


def translated(entries: Iterable[NewEntry], store: FirstStore, version: int) -> Iterator[NewEntry]:
    """Apply each entry's command to `store`, and yield an entry that holds the resulting effects."""
    for term, index, data, kind in entries:
        if kind != NORMAL:
            yield term, index, data, kind
            continue
        before = store.time_ms
        changes = store.apply(data)
        if store.timestamp == 0:
            yield term, index, b"", kind
            continue
        time = store.time_ms if store.time_ms > before else None
        yield term, index, effects_entry(index - version, time, changes), kind
        version = index
