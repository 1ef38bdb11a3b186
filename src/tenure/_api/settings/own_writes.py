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

__all__ = ["Follower", "add", "followers", "remove", "show", "show_async"]

WAIT_S = 1.0  # the write has succeeded, so it does not wait for long, and raises nothing


class Follower(Protocol):
    """A settings object."""

    prefix: bytes

    def follows(self, key: bytes) -> bool: ...
    def refresh(self, limit_s: float) -> bool: ...
    async def refresh_async(self, limit_s: float) -> bool: ...


followers: dict[bytes, set[Follower]] = {}  # by prefix; of all stores, since two of them may be ways to one group
lengths: set[int] = set()  # of the prefixes


def add(follower: Follower) -> None:
    """Have writes wait for a settings object. Any thread."""
    lengths.add(len(follower.prefix))
    followers.setdefault(follower.prefix, set()).add(follower)


def remove(follower: Follower) -> None:
    """The reverse of `add`. The prefix stays, since another thread may be adding to it."""
    followers.get(follower.prefix, set()).discard(follower)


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


def concerned(keys: Iterable[Key]) -> set[Follower]:
    found: set[Follower] = set()
    known = tuple(lengths.copy())
    for key in map(key_bytes, keys):
        for length in known:
            if same := followers.get(key[:length]):
                found.update(follower for follower in same.copy() if follower.follows(key))
    return found
