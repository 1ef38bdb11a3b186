"""Keeps keys from expiring in a target that follows another server.

The target lags behind its source. If it expired keys by itself, it would lose a session whose TTL the source has just
renewed. So, as on a replica, only the source's DEL removes an expired key. Every expiry that arrives is moved
some 30,000 years into the future, where it is recognizable and can be moved back exactly once; `EarlyTtls` says when.

The TTLs of hash fields are not held, since finding them again would mean reading every hash. Once there are any, the
replay does not count as exact, and the switch copies the hashes that differ.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tenure.migration.connection import Command

HOLD_MS = 987 * 10**12
EXPIRING_HASH_TYPES = (b"\x16", b"\x18", b"\x19")  # of a payload
HORIZON_MS = 10**13  # the year 2286; later dates need no holding


def held(expires_ms: int) -> int:
    """The expiry to store while following."""
    return max(expires_ms, 1) + HOLD_MS if expires_ms < HORIZON_MS else expires_ms


def released(expires_ms: int) -> int:
    """The true expiry, whether this one is held or not."""
    return expires_ms - HOLD_MS if HOLD_MS < expires_ms < HOLD_MS + HORIZON_MS else expires_ms


def field_date_at(command: Command) -> int | None:
    """The position of the date at which a replicated command makes fields expire."""
    name = command[0].upper()
    if name == b"HSETEX":
        options = [one.upper() for one in command[2:4]]  # FNX or FXX may come first
        return 3 + options.index(b"PXAT") if b"PXAT" in options else None
    return 2 if name == b"HPEXPIREAT" else None


def sets_field_ttls(command: Command) -> bool:
    """Whether a replicated command may give a field a TTL."""
    name = command[0].upper()
    if name == b"RESTORE":
        return command[3].startswith(EXPIRING_HASH_TYPES)
    return name == b"HPEXPIREAT" or (name == b"HSETEX" and any(one.upper() == b"PXAT" for one in command[2:]))


def holding(command: Command, skew_ms: int) -> Command:
    """A replicated command with its expiry held. Since Redis 7, replicas receive every TTL as a date in milliseconds.

    Args:
        command: what the source sent.
        skew_ms: how far the target's clock is ahead of the source's.
    """
    name = command[0].upper()
    if (at := field_date_at(command)) is not None and command[at].isdigit():
        return [*command[:at], b"%d" % (int(command[at]) + skew_ms), *command[at + 1 :]]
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
