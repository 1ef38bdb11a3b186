"""Keeps keys from expiring in a target that follows another server.

The target lags behind its source. If it expired keys by itself, it would lose a session whose TTL the source has just
renewed. So, as on a replica, only the source's DEL removes an expired key. Every expiry that arrives is moved
some 30,000 years into the future, where it is recognizable and can be moved back exactly once; `EarlyTtls` says when.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tenure.migration.connection import Command

HOLD_MS = 987 * 10**12
HORIZON_MS = 10**13  # the year 2286; later dates need no holding


def held(expires_ms: int) -> int:
    """The expiry to store while following."""
    return max(expires_ms, 1) + HOLD_MS if expires_ms < HORIZON_MS else expires_ms


def released(expires_ms: int) -> int:
    """The true expiry, whether this one is held or not."""
    return expires_ms - HOLD_MS if HOLD_MS < expires_ms < HOLD_MS + HORIZON_MS else expires_ms


def holding(command: Command, skew_ms: int) -> Command:
    """A replicated command with its expiry held. Since Redis 7, replicas receive every TTL as a date in milliseconds.

    Args:
        command: what the source sent.
        skew_ms: how far the target's clock is ahead of the source's.
    """
    name = command[0].upper()
    if name == b"PEXPIREAT":
        command, index = command[:3], 2  # a condition such as GT was met, or the command would not have been sent
    elif name == b"RESTORE" and command[2] != b"0":
        index = 2
    elif name == b"SET" and b"PXAT" in (options := [one.upper() for one in command[3:-1]]):
        index = 4 + options.index(b"PXAT")
    else:
        return command
    if not command[index].isdigit():
        return command
    return [*command[:index], b"%d" % held(int(command[index]) + skew_ms), *command[index + 1 :]]
