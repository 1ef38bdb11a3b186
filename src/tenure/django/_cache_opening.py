"""Opens the store of a cache with "fail_open". After one failure, only the background tries again. Any thread."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from tenure._api.caching.outages import SKIPPED, is_outage, logger
from tenure._process.background import background
from tenure._process.forks import PerProcess
from tenure._process.hosts import may_keep_threads
from tenure.django._stores import opened, store_of
from tenure.errors import TenureError, Timeout

if TYPE_CHECKING:
    from tenure.store import Store

__all__ = ["store_for_cache"]

RETRY_S = 1.0

unreachable: PerProcess[dict[object, TenureError]] = PerProcess(dict)


def store_for_cache(location: Any, *, fails_open: bool) -> Store:
    """Like `store_of`. With `fails_open`, it raises `Timeout` at once while the store is known to be unreachable."""
    failed = unreachable.get()
    if failed and location in opened:  # `store_of` would wait for the attempt to open another store
        return opened[location]
    if fails_open and location in failed and may_keep_threads():  # else nothing would try again
        raise Timeout(SKIPPED)
    try:
        store: Store = store_of(location)
    except TenureError as error:
        if fails_open and is_outage(error) and failed.setdefault(location, error) is error:
            logger.warning("the store cannot be opened, so its caches miss and store nothing: %s", error)
            background().start(lambda: keep_opening(location))
        raise
    return store


async def keep_opening(location: Any) -> None:
    try:
        while location not in opened:
            await asyncio.sleep(RETRY_S)
            try:
                await background().hosted("tenure-open", lambda: store_of(location))
            except TenureError as error:
                if not is_outage(error):  # the next call raises it
                    return
    finally:
        del unreachable.get()[location]
