"""A variant of `asyncio.timeout` for code that runs in the application's tasks."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

__all__ = ["time_limit"]


@contextlib.asynccontextmanager
async def time_limit(timeout_s: float | None) -> AsyncIterator[None]:
    """Raise `TimeoutError` after `timeout_s`, even in a task that is cleaning up after being cancelled.

    Before Python 3.11.3, `asyncio.timeout` raises `CancelledError` in such a task.
    """
    task, limit = asyncio.current_task(), asyncio.timeout(timeout_s)
    cancellations = 0 if task is None else task.cancelling()
    try:
        async with limit:
            yield
    except asyncio.CancelledError as error:
        if task is not None and limit.expired() and task.cancelling() <= cancellations:
            raise TimeoutError from error
        raise
