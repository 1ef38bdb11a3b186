"""Makes a leader answer a cache's marks as release 25a58941 does."""

lazy import pytest

from tenure._api import commands, eviction_marks


def refuse_marks_for_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Misspell ENTRIES and RESULTS, so that the leader does not know them. Refused marks are retried at once."""
    build = commands.mark_evictable_request

    def misspell(database: int, *choice: bytes) -> bytes:
        return build(database, *(b"UNKNOWN" if word in (b"ENTRIES", b"RESULTS") else word for word in choice))

    monkeypatch.setattr(commands, "mark_evictable_request", misspell)
    monkeypatch.setattr(eviction_marks, "RETRY_S", 0)
