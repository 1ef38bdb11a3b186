"""`Feed`: the status and the callbacks of a settings object (see `store.settings`).

These are kept in a separate object, so that the settings object has only the attributes of the user's model.
"""

import asyncio
import inspect
import math
import weakref
from concurrent import futures
from functools import partial
from typing import Any
lazy from collections.abc import Callable

from tenure._docstrings import complete_docstrings
from tenure._process.forks import this_process
from tenure._process.loops import keep_open_in_children
from tenure._process.signatures import unevaluated_signature
from tenure._services.settings.deferred import DeferredFeed
from tenure._services.settings.live import LiveSettings
from tenure._services.settings.proxy import source_of
from tenure.config import as_seconds
from tenure.errors import InvalidArgument
lazy from tenure._process.forks import Mark
lazy from tenure.config import Duration


class Feed:
    """The update status of a settings object, returned by `tenure.feed_of(settings)`. Thread-safe."""

    def __init__(self, settings: object) -> None:
        source = source_of(settings)
        if not isinstance(source, LiveSettings | DeferredFeed):
            raise InvalidArgument(
                "settings: expected an object returned by `store.settings`, not a copy", field="settings"
            )
        self._live = source

    @property
    def is_current(self) -> bool:
        """Whether the settings are up to date. Becomes false a few seconds after contact with the group is lost."""
        return self._live.is_current()

    @property
    def errors(self) -> dict[str, str]:
        """A mapping from field names to the reasons why their stored values were rejected."""
        return self._live.errors()

    def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the settings reflect every write that was acknowledged before this call.

        Args:
            timeout: seconds to wait, or None to wait indefinitely.

        Returns:
            True if the settings are up to date, or False on timeout.
        """
        return self._live.wait(math.inf if timeout is None else as_seconds("timeout", timeout))

    async def wait_async(self, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Wait until the settings reflect every write that was acknowledged before this call. See `Feed.wait`."""
        return await self._live.wait_async(math.inf if timeout is None else as_seconds("timeout", timeout))

    def on_change[C: Callable[[Any, Any], object]](self, callback: C) -> C:
        """Register a function to be called whenever the settings change.

        Callbacks run one at a time in a separate thread. Changes that arrive while a callback is running are reported
        together in the next call. A coroutine function runs on the event loop from which it was registered, or on a new
        loop if no such loop is running.

        Args:
            callback: called as `callback(before, after)`, with two instances of the model.

        Returns:
            `callback`, so that this method works as a decorator.

        Raises:
            InvalidArgument: `callback` does not take two arguments.
        """
        try:
            unevaluated_signature(callback).bind(None, None)
        except TypeError:
            raise InvalidArgument(
                "callback: expected a function that takes (before, after)", field="callback"
            ) from None
        except ValueError:  # some compiled functions have no signature
            pass
        if (loop := asyncio._get_running_loop()) is not None:
            keep_open_in_children(loop)
        find_loop = None if loop is None else weakref.ref(loop)  # the program may drop its loop without closing it
        self._live.add_callback(partial(invoke_callback, callback, find_loop, this_process().here))
        return callback


complete_docstrings(Feed, Feed)


def invoke_callback(
    callback: Callable[..., Any], find_loop: weakref.ref[asyncio.AbstractEventLoop] | None, here: Mark, *instances: Any
) -> None:
    if not inspect.iscoroutine(result := callback(*instances)):
        return
    loop = None if find_loop is None else find_loop()
    if loop is None or not here[0] or not loop.is_running():  # a loop inherited through a fork never runs
        asyncio.run(result)
        return
    task = asyncio.run_coroutine_threadsafe(result, loop)
    while not task.done() and not loop.is_closed():
        futures.wait([task], 0.5)
    if task.done() and not task.cancelled():
        task.result()


def feed_of(settings: object) -> Feed:
    """Return a settings object's `Feed`, which reports whether the settings are current and accepts change callbacks.

    Args:
        settings: an object returned by `store.settings`.

    Raises:
        InvalidArgument: `settings` is any other object, such as a copy.
    """
    return Feed(settings)
