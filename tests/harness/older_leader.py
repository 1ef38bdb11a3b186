"""Makes a leader answer a cache's marks as release 25a58941 does."""

lazy import pytest

from tenure._api import commands, eviction_marks


def refuse_marks_for_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Misspell the keyword ENTRIES, so that the leader does not know it. Refused marks are retried at once."""
    build = commands.mark_evictable_request

    def misspell(database: int, *choice: bytes) -> bytes:
        return build(database, *(word.replace(b"ENTRIES", b"UNKNOWN") for word in choice))

    monkeypatch.setattr(commands, "mark_evictable_request", misspell)
    monkeypatch.setattr(eviction_marks, "RETRY_S", 0)
