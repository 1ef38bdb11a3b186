"""Lets a process read its own writes from its settings objects (see `store.settings`).

A *settings object* has fields that mirror the keys under a prefix. A write to one of those keys waits briefly for the
object to reflect the new value, so that readers never have to wait. If there are no settings objects, the only cost to
a write is checking that `followers` is empty.
"""

import math
from typing import Protocol
lazy from collections.abc import Iterable

from tenure._api.commands import key_bytes
from tenure._process.clock import now_s
lazy from tenure._api.commands import Key

WAIT_S = 1.0  # the write has already succeeded, so this wait is short and never raises


class RefreshableSettings(Protocol):
    """The part of the `LiveSettings` interface that writers use."""

    prefix: bytes

    def follows(self, key: bytes) -> bool: ...
    def refresh(self, timeout_s: float) -> bool: ...
    async def refresh_async(self, timeout_s: float) -> bool: ...


# Keyed by prefix. All stores share this registry, since two stores can be connected to the same group.
followers: dict[bytes, set[RefreshableSettings]] = {}
prefix_lengths: list[int] = []  # a list, because another thread may append to it during a loop
NOBODY: frozenset[RefreshableSettings] = frozenset()


def add(settings: RefreshableSettings) -> None:
    """Register a settings object, so that writes to its keys wait for it. Thread-safe."""
    if (length := len(settings.prefix)) not in prefix_lengths:
        prefix_lengths.append(length)
    followers.setdefault(settings.prefix, set()).add(settings)


def remove(settings: RefreshableSettings) -> None:
    """Unregister a settings object. An empty set stays in `followers`, since another thread may be adding to it."""
    followers.get(settings.prefix, set()).discard(settings)


def wait_until_visible(keys: Iterable[Key], deadline: float | None) -> None:
    """Wait for settings objects to reflect a completed write to `keys`, for up to `WAIT_S` or until `deadline`."""
    deadline = min(now_s() + WAIT_S, deadline or math.inf)
    for settings in affected_followers(keys):
        settings.refresh(deadline - now_s())


async def wait_until_visible_async(keys: Iterable[Key], deadline: float | None) -> None:
    """The asyncio version of `wait_until_visible`."""
    deadline = min(now_s() + WAIT_S, deadline or math.inf)
    for settings in affected_followers(keys):
        await settings.refresh_async(deadline - now_s())


def affected_followers(keys: Iterable[Key]) -> frozenset[RefreshableSettings]:
    """Return the settings objects that follow any of `keys`."""
    affected = NOBODY
    for given in keys:
        key = given if type(given) is bytes else key_bytes(given)
        for length in prefix_lengths:
            if candidates := followers.get(key[:length]):
                affected |= {settings for settings in candidates.copy() if settings.follows(key)}
    return affected
