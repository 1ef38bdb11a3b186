"""Checks that a cache's database has no keys of other clients, before an older leader gets its mark. Thread-safe.

Such a leader evicts all keys of a marked database, and the default database is also a common choice for Celery's
broker.
"""

import math
from itertools import islice
from weakref import WeakKeyDictionary

from django.core.exceptions import ImproperlyConfigured

from tenure._api.eviction_marks import CACHE_ENTRY_PATTERN
from tenure._process.clock import now_s
lazy from tenure._api.backend import Backend
lazy from tenure._api.databases import Database

MAX_SCANNED_KEYS = 100_000
RECHECK_S = 5.0
FOREIGN_KEY_ERROR = (
    "the cache's default database, {}, has keys of another client, such as {!r}, and the leader runs an older release "
    'that would evict them: upgrade all members, or set "database" in the cache\'s OPTIONS to an unused number'
)

# For each store: a foreign key or None, and until when that result is used.
results: WeakKeyDictionary[Backend, tuple[bytes | None, float]] = WeakKeyDictionary()


def is_checked(data: Database) -> bool:
    """Whether `check_default_database` has passed in this process, so that it would return at once."""
    return results.get(data.backend) == (None, math.inf)


def check_default_database(data: Database, own_prefix: bytes) -> None:
    """Raise `ImproperlyConfigured` if the database has a key that no cache wrote."""
    foreign, until = results.get(data.backend, (None, 0.0))
    if until <= now_s():
        keys = () if data.has_only(own_prefix) else islice(data.scan(b""), MAX_SCANNED_KEYS)
        others = (key for key in keys if not key.startswith(own_prefix))
        foreign = next((key for key in others if not CACHE_ENTRY_PATTERN.search(key)), None)
        results[data.backend] = (foreign, math.inf if foreign is None else now_s() + RECHECK_S)
    if foreign is not None:
        raise ImproperlyConfigured(FOREIGN_KEY_ERROR.format(data.number, foreign))
