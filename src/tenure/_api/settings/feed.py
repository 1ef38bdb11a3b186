"""`Feed`: the status and the callbacks of a settings object (see `store.settings`).

These are not attributes of the settings object itself, which has only the attributes of the user's model.
"""

from __future__ import annotations

import asyncio
import inspect
import math
import weakref
from concurrent import futures
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from tenure._api.settings.deferred import DeferredFeed
from tenure._api.settings.live import LiveSettings
from tenure._api.settings.proxy import source_of
from tenure._docstrings import complete_docstrings
from tenure._process.forks import this_process
from tenure.config import as_seconds
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._process.forks import Mark
    from tenure.config import Duration

__all__ = ["Feed", "feed_of"]

C = TypeVar("C", bound="Callable[[Any, Any], object]")


class Feed:
    """The state of a settings object's updates; get it as `tenure.feed_of(settings)`. Any thread may use it."""

    def __init__(self, settings: object) -> None:
        source = source_of(settings)
        if not isinstance(source, LiveSettings | DeferredFeed):
            raise InvalidArgument("settings: expected what `store.settings` returns, and not a copy", field="settings")
        self._live = source

    @property
    def is_current(self) -> bool:
        """Whether the settings are being kept up to date. Turns false a few seconds after contact was lost."""
        return self._live.is_current()

    @property
    def errors(self) -> dict[str, str]:
        """Why stored values were rejected, by the name of their field."""
        return self._live.errors()

    def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the settings show every write that was acknowledged before this call.

        Args:
            timeout: seconds to wait; None: without a limit.

        Returns:
            True, or False if the timeout has passed first.
        """
        return self._live.wait(math.inf if timeout is None else as_seconds("timeout", timeout))

    async def wait_async(self, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Wait until the settings show every write that was acknowledged before this call. See `Feed.wait`."""
        return await self._live.wait_async(math.inf if timeout is None else as_seconds("timeout", timeout))

    def on_change(self, callback: C) -> C:
        """Register a function that is called after each change of the settings.

        Callbacks run one after the other in a thread of their own, and changes that arrive meanwhile count as one. A
        coroutine function runs on the event loop that is running now, or else on a new one.

        Args:
            callback: is called as `callback(before, after)`, with two instances of the model.

        Returns:
            `callback`, so that this method works as a decorator.

        Raises:
            InvalidArgument: `callback` does not take two arguments.
        """
        try:
            inspect.signature(callback).bind(None, None)
        except TypeError:
            raise InvalidArgument("callback: expected a function of (before, after)", field="callback") from None
        except ValueError:  # it is compiled, and has no signature
            pass
        loop = asyncio._get_running_loop()
        find_loop = None if loop is None else weakref.ref(loop)  # the program may drop its loop without closing it
        self._live.add_callback(partial(call_back, callback, find_loop, this_process().here))
        return callback


complete_docstrings(Feed, Feed)


def call_back(
    callback: Callable[..., Any], find_loop: weakref.ref[asyncio.AbstractEventLoop] | None, here: Mark, *instances: Any
) -> None:
    if not inspect.iscoroutine(result := callback(*instances)):
        return
    loop = None if find_loop is None else find_loop()
    if loop is None or not here[0] or not loop.is_running():  # a forked child has its parent's loop, which never runs
        asyncio.run(result)
        return
    task = asyncio.run_coroutine_threadsafe(result, loop)
    while not task.done() and not loop.is_closed():
        futures.wait([task], 0.5)
    if task.done() and not task.cancelled():
        task.result()


def feed_of(settings: object) -> Feed:
    """Return the `Feed` of a settings object, which tells whether the object is current and reports its changes.

    Args:
        settings: what `store.settings` has returned.

    Raises:
        InvalidArgument: `settings` is any other object, such as a copy.
    """
    return Feed(settings)
