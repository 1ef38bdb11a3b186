"""Notices gevent, which turns threads into greenlets of one OS thread. It never imports gevent first."""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["call_blocking", "gevent_monkey", "starter"]


def gevent_monkey() -> Any:
    """Return `gevent.monkey` if it has patched this process, else None."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey is not None and monkey.is_anything_patched() else None


def call_blocking(function: Callable[..., object], *arguments: object) -> None:
    """Call a function that sleeps in compiled code. Under gevent, other greenlets run meanwhile."""
    if gevent_monkey() is None:
        function(*arguments)
    else:
        from gevent import get_hub

        get_hub().threadpool.apply(function, arguments)


def starter() -> Callable[[str, Callable[[], None]], None]:
    """Return a function by which any OS thread starts one like the caller's: under gevent, a greenlet of its hub."""
    if gevent_monkey() is None:
        return lambda name, body: threading.Thread(target=body, name=name, daemon=True).start()
    from gevent import get_hub, spawn

    loop = get_hub().loop
    return lambda _, body: loop.run_callback_threadsafe(spawn, body)
