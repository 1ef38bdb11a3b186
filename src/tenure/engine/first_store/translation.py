"""The log of the first store as today's store reads it: entry by entry, each at its index and of its term.

Every member must come to the same state, versions included, whether it carried out the log or began with a snapshot. A
snapshot knows its index and nothing of the commands before it. So the version is the index of the last entry that was
no change of the group: such a change says nothing to the store. Before the first command it is 0, as in an empty store.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from tenure._raft.membership_status import founding_payload
from tenure.engine.first_store.commands import parse
from tenure.engine.first_store.effects import entry as effects_entry
from tenure.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from tenure._storage.records import Entry
    from tenure.engine.first_store.source import Source
    from tenure.engine.first_store.state import FirstStore

__all__ = ["NORMAL", "NewEntry", "group_nonce", "has_commands", "translated", "with_founders"]

NORMAL, FOUNDING = 0, 3

NewEntry = tuple[int, int, bytes, int]  # term, index, data, kind


def group_nonce(cluster_id: bytes) -> int:
    """What tells this group from others of its cluster's name: the same on all members, and never changed."""
    return int.from_bytes(hashlib.sha256(b"upgraded" + cluster_id).digest()[:8], "little") | 1


def has_commands(entries: Iterable[Entry]) -> bool:
    """Whether a log is the first store's, and not that of a state machine in Python."""
    return any(one.kind == NORMAL and parse(one.data) is not None for one in entries)


def with_founders(source: Source) -> Iterator[NewEntry]:
    """The log as it is, but that it begins with who founded the group. The old one began with an empty entry.

    Raises:
        StorageError: the first entry is something else.
    """
    for one in source.entries:
        if one.index != 1:
            yield one.term, one.index, one.data, one.kind
            continue
        if one.data or one.kind != NORMAL:
            raise StorageError(
                f"{source.folder}: its log does not begin as one of the first store", path=str(source.folder)
            )
        nonce = group_nonce(source.cluster_id)
        yield one.term, 1, founding_payload(nonce, source.roster.base_voters, source.roster.base_learners), FOUNDING


def translated(entries: Iterable[NewEntry], store: FirstStore, version: int) -> Iterator[NewEntry]:
    """The entries with effects in the place of commands. `store` is as before them, and goes along."""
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
