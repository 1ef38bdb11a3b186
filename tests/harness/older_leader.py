"""Makes a leader answer newer requests as release 25a58941 does."""

lazy import pytest

from tenure._api import commands, eviction_marks
from tenure._api.codec import locks
from tenure._api.codec_python import split_lock
from tenure._api.lock_names import SEMAPHORE_PREFIX


def refuse_marks_for_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Misspell ENTRIES and RESULTS, so that the leader does not know them. Refused marks are retried at once."""
    build = commands.mark_evictable_request

    def misspell(database: int, *choice: bytes) -> bytes:
        return build(database, *(b"UNKNOWN" if word in (b"ENTRIES", b"RESULTS") else word for word in choice))

    monkeypatch.setattr(commands, "mark_evictable_request", misspell)
    monkeypatch.setattr(eviction_marks, "RETRY_S", 0)


def reject_newer_lock_requests(monkeypatch, backend):
    """Turn each request for a permit, or to renew many locks, into one that the store rejects as malformed."""

    def garble(request):
        if not (kind := locks.kind_of(request)):
            return request
        name, *_, tail = split_lock(request)
        is_permit = kind == locks.ACQUIRE and name.startswith(SEMAPHORE_PREFIX) and tail.startswith(b"\0\1")
        if is_permit:
            return locks.encode(kind, b"not a permit", 1, 1, 0, b"", b"\1")
        return locks.encode(kind, b"", 0) if kind == locks.RENEW_MANY else request

    for method in ("send", "send_async"):
        send = getattr(backend, method)
        monkeypatch.setattr(backend, method, lambda request, *rest, send=send: send(garble(request), *rest))
