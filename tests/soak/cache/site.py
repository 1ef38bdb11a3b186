"""A Django site that caches pages and keeps sessions, with Django's own Redis backend."""

import django
import redis
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches

TTL_S = 3600
SESSION_EVERY = 4  # every fourth entry is a session


def configure(addresses: dict[str, str]) -> None:
    backend = "django.core.cache.backends.redis.RedisCache"
    named = {name: {"BACKEND": backend, "LOCATION": f"redis://{address}/1"} for name, address in addresses.items()}
    settings.configure(SECRET_KEY="soak", CACHES={"default": next(iter(named.values())), **named})
    django.setup()


class Site:
    """The site on one of the configured servers. An entry is a page or a session."""

    def __init__(self, name: str, entry_bytes: int) -> None:
        self.name = name
        self.visits = self.hits = self.refused = 0
        self._cache = caches[name]
        self._entry_bytes = entry_bytes
        self._session_keys: dict[int, str] = {}

    @property
    def hit_percent(self) -> float:
        return 100 * self.hits / self.visits

    def held(self) -> int:
        with redis.Redis.from_url(settings.CACHES[self.name]["LOCATION"]) as client:
            return client.dbsize()

    def visit(self, entry: int) -> None:
        self.visits += 1
        if entry % SESSION_EVERY:
            found = self._cache.get(f"page:{entry}")
        else:
            found = self._session(self._session_keys.get(entry)).get("cart")
        if found is None:
            self.store(entry)
        else:
            assert found == self._content(entry)
            self.hits += 1

    def store(self, entry: int) -> None:
        """Cache a page or create a session."""
        try:
            if entry % SESSION_EVERY:
                self._cache.set(f"page:{entry}", self._content(entry), TTL_S)
            else:
                session = self._session(None)
                session["cart"] = self._content(entry)
                session.create()
                self._session_keys[entry] = session.session_key
        except redis.ResponseError:
            self.refused += 1

    def _content(self, entry: int) -> str:
        return str(entry).ljust(self._entry_bytes)

    def _session(self, key: str | None) -> SessionStore:
        session = SessionStore(key)
        session._cache = self._cache  # SESSION_CACHE_ALIAS can name only one server
        return session
