"""Removes the results of `store.cached` from a backup that is being restored, since they may have been invalidated.

The entries of Django's cache stay, because they may be sessions.
"""

from tenure._api.codec import encode
from tenure._api.databases import DATABASE_COUNT
from tenure._services.caching.keys import PREFIX
from tenure._store.driver import DONE, KINDS, Driver
from tenure._store.machine import KeyValueMachine
from tenure.migration.report import MigrationError

__all__ = ["load_without_cached_results", "may_have_cached_results"]

DUMP_MAGIC = b"tenureDB"
PREFIX_END = PREFIX.removesuffix(b":") + b";"
MAX_VALUE_BYTES = 64 << 20  # bounds only the deletions' log entries, which are never stored
PAGE_KEYS = 1000


def may_have_cached_results(dump: bytes) -> bool:
    """Whether a snapshot is one of the key-value store, and has the prefix of cached results anywhere."""
    return dump.startswith(DUMP_MAGIC) and PREFIX in dump


def load_without_cached_results(dump: bytes) -> Driver:
    """Load a snapshot, and delete its cached results. All members of one release arrive at the same state."""
    driver = Driver(machine := KeyValueMachine(), MAX_VALUE_BYTES)
    try:
        loading = driver.loading()
        loading.feed(dump)
        driver.adopt(loading)
    except ValueError:
        raise MigrationError("the backup is from a custom state machine, or from a newer release of tenure") from None
    for database in range(1, DATABASE_COUNT):
        first: bytes | None = PREFIX
        while first is not None:
            pairs, first = machine.hold().page(first, PREFIX_END, False, PAGE_KEYS, database, False)
            if pairs:
                delete(driver, database, [key for key, _ in pairs])
    return driver


def delete(driver: Driver, database: int, keys: list[bytes]) -> None:
    driver.begin(KINDS)
    code, _ = driver.evaluate(0, encode([b"DEL", *keys], database), driver.time_ms)
    if code != DONE:
        raise MigrationError("there is not enough memory to remove the backup's cached results")
    driver.apply(driver.take_entry())
    while driver.tidy():
        pass
