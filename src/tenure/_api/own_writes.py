"""Lets a process see its own writes in its settings objects: a write to one of their keys returns once they show it.

The writer waits, so that reading a field never does. All other writes pay for one look at `followers`.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Protocol

from tenure._api.commands import key_bytes
from tenure._process.clock import now_s

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tenure._api.commands import Key

__all__ = ["Follower", "followers", "show", "show_async"]

WAIT_S = 1.0  # the write has succeeded, so it does not wait for long, and raises nothing


class Follower(Protocol):
    """A settings object."""

    def follows(self, key: bytes) -> bool: ...
    def refresh(self, limit_s: float) -> bool: ...
    async def refresh_async(self, limit_s: float) -> bool: ...


followers: dict[Follower, None] = {}  # of all stores, since two of them may be ways to one group


def show(keys: Iterable[Key], deadline: float | None) -> None:
    """Wait until the settings show a write to `keys`, which must end at `deadline`."""
    deadline = min(now_s() + WAIT_S, deadline or math.inf)
    for follower in concerned(keys):
        follower.refresh(deadline - now_s())


async def show_async(keys: Iterable[Key], deadline: float | None) -> None:
    """See `show`."""
    deadline = min(now_s() + WAIT_S, deadline or math.inf)
    for follower in concerned(keys):
        await follower.refresh_async(deadline - now_s())


def concerned(keys: Iterable[Key]) -> list[Follower]:
    names = list(map(key_bytes, keys))
    return [follower for follower in followers.copy() if any(map(follower.follows, names))]
