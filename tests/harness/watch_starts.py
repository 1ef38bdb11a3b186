"""Delays the start of asyncio watches."""

import asyncio
import contextlib
import threading
from unittest import mock

from tenure._api.watching import watch


@contextlib.contextmanager
def delayed_start():
    """Make new asyncio watches need a round trip, which begins only once the returned event is set."""
    may_ask, find_version = threading.Event(), watch.find_version

    async def find_late(backend):
        while not may_ask.is_set():  # noqa: ASYNC110 - another thread sets the event
            await asyncio.sleep(0.001)
        return await find_version(backend)

    with mock.patch.multiple(watch, find_version=find_late, version_without_waiting=lambda *_: None):
        try:
            yield may_ask
        finally:
            may_ask.set()
