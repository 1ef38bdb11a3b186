"""Support for gevent, which turns threads into greenlets. gevent is only imported if the application uses it."""

import gc
import sys
from importlib import import_module
from typing import Any

hubs: dict[None, Any] = {}  # the hub that runs the application's greenlets


def gevent_monkey() -> Any:
    """Return `gevent.monkey` if it has patched this process, else None."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is None or not hasattr(monkey, "is_anything_patched"):  # another thread may still be importing it
        return None
    return monkey if monkey.is_anything_patched() else None


def unpatched(module: str, name: str) -> Any:
    """Return the original `module.name` from the standard library, even if gevent has monkey-patched it."""
    monkey = gevent_monkey()
    return getattr(import_module(module), name) if monkey is None else monkey.get_original(module, name)


def note_hub() -> None:
    """Record the caller's gevent hub, so that other OS threads can spawn greenlets on it."""
    if gevent_monkey() is not None:
        hubs[None] = sys.modules["gevent"].get_hub()


def application_hub() -> Any:
    """Return the gevent hub that runs the application's greenlets, or None if there is none.

    `note_hub` normally records it, but may never have run in a worker that was patched after the fork. In that case,
    search the heap, since gevent only exposes the calling thread's hub.
    """
    if (hub := hubs.get(None)) is None or hub.loop is None:
        kind = sys.modules["gevent.hub"].Hub
        candidates = (
            obj for obj in gc.get_referrers(kind) if type(obj) is kind and obj.main_hub and obj.loop is not None
        )
        hubs[None] = hub = next(candidates, None)
    return hub
