"""Opens a cache's store. With "fail_open", an unreachable store is retried in the background. Thread-safe."""

import asyncio
from typing import Any

from tenure._process.background import background
from tenure._process.forks import PerProcess
from tenure._process.server_detection import may_keep_threads
from tenure._services.caching.circuit_breaker import REQUEST_SKIPPED_ERROR, is_outage, logger
from tenure.django._stores import opened, store_of
from tenure.errors import TenureError, Timeout
lazy from tenure.store import Store

RETRY_S = 1.0

unreachable: PerProcess[dict[object, TenureError]] = PerProcess(dict)


def store_for_cache(location: Any, *, fails_open: bool) -> Store:
    """Like `store_of`, but with `fails_open`, raise `Timeout` immediately if the store is known to be unreachable."""
    failed = unreachable.get()
    if failed and location in opened:  # `store_of` would block while another store is being opened
        return opened[location]
    if fails_open and location in failed and may_keep_threads():  # retries need a background thread
        raise Timeout(REQUEST_SKIPPED_ERROR)
    try:
        store: Store = store_of(location)
    except TenureError as error:
        if fails_open and is_outage(error) and failed.setdefault(location, error) is error:
            logger.warning("the store cannot be opened, so its caches miss on reads and drop writes: %s", error)
            background().start(lambda: retry_open(location))
        raise
    return store


async def retry_open(location: Any) -> None:
    try:
        while location not in opened:
            await asyncio.sleep(RETRY_S)
            try:
                await background().hosted("tenure-open", lambda: store_of(location))
            except TenureError as error:
                if not is_outage(error):  # let the next cache operation raise this error
                    return
    finally:
        del unreachable.get()[location]
