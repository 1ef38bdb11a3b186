"""Makes a leader answer newer requests as an older release does."""

lazy import pytest

from tenure._api.codec import locks
from tenure._api.databases import Database


def refuse_prefixes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Misspell PREFIX, so that the leader rejects it as release c2fd04af does. It is then sent before every write."""
    monkeypatch.setattr("tenure.django._cache_prefixes.RETRY_S", 0)
    for name in ("write", "write_async"):

        def misspell(data, *words, write=getattr(Database, name)):  # noqa: B008
            return write(data, *(b"UNKNOWN" if word == b"PREFIX" else word for word in words))

        monkeypatch.setattr(Database, name, misspell)


def reject_batched_renewals(monkeypatch, backend):
    """Turn each request to renew many locks into one that the store rejects as malformed, as release 25a58941 does."""

    def garble(request):
        return locks.encode(locks.RENEW_MANY, b"", 0) if locks.kind_of(request) == locks.RENEW_MANY else request

    for method in ("send", "send_async"):
        send = getattr(backend, method)
        monkeypatch.setattr(backend, method, lambda request, *rest, send=send: send(garble(request), *rest))
