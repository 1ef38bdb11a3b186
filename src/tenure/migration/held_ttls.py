"""Keeps keys from expiring in a target that follows another server.

The target lags behind its source. If it expired keys itself, it could lose a session whose TTL the source has just
renewed. So, as on a replica, an expired key is only removed when the source sends a DEL. To *hold* a TTL, we move its
expiry time about 30,000 years ahead. Such a time is easy to recognize, so the TTL can later be *released* (moved back)
exactly once. `EarlyTtls` decides when to do that.

Hash field TTLs are not held, since finding them again would mean reading every hash. If any field has a TTL, the target
is no longer assumed to be an exact copy, and hashes that differ are copied again at the switchover.
"""

lazy from tenure.migration.connection import Command

HOLD_OFFSET_MS = 987 * 10**12
EXPIRING_HASH_TYPES = (b"\x16", b"\x18", b"\x19")  # the first byte of a RESTORE payload
HORIZON_MS = 10**13  # the year 2286; later expiries are not held


def held_expiry_ms(expires_ms: int) -> int:
    """Return the far-future expiry time that the target stores while a TTL is held."""
    return max(expires_ms, 1) + HOLD_OFFSET_MS if expires_ms < HORIZON_MS else expires_ms


def real_expiry_ms(expires_ms: int) -> int:
    """Return the real expiry time, undoing the offset if the TTL is held."""
    return expires_ms - HOLD_OFFSET_MS if HOLD_OFFSET_MS < expires_ms < HOLD_OFFSET_MS + HORIZON_MS else expires_ms


def field_expiry_index(command: Command) -> int | None:
    """Return the index of the argument that holds a hash field's expiry time, or None if the command has none."""
    name = command[0].upper()
    if name == b"HSETEX":
        options = [argument.upper() for argument in command[2:4]]  # FNX or FXX may come first
        return 3 + options.index(b"PXAT") if b"PXAT" in options else None
    return 2 if name == b"HPEXPIREAT" else None


def may_set_field_ttls(command: Command) -> bool:
    """Whether a replicated command may give a field a TTL."""
    name = command[0].upper()
    if name == b"RESTORE":
        return command[3].startswith(EXPIRING_HASH_TYPES)
    return name == b"HPEXPIREAT" or (name == b"HSETEX" and any(option.upper() == b"PXAT" for option in command[2:]))


def with_held_ttl(command: Command, skew_ms: int) -> Command:
    """Rewrite a replicated command so that its TTL is held. Redis 7+ replicates TTLs as millisecond timestamps.

    Args:
        command: the command from the source.
        skew_ms: how far the target's clock is ahead of the source's.
    """
    name = command[0].upper()
    if (date_index := field_expiry_index(command)) is not None and command[date_index].isdigit():
        return [*command[:date_index], b"%d" % (int(command[date_index]) + skew_ms), *command[date_index + 1 :]]
    if name == b"PEXPIREAT":
        # Drop any condition such as GT. It was met in the source, or the command would not have been replicated.
        command, index = command[:3], 2
    elif name == b"RESTORE" and command[2] != b"0":
        index = 2
    elif name == b"SET" and b"PXAT" in (options := [argument.upper() for argument in command[3:-1]]):
        index = 4 + options.index(b"PXAT")
    else:
        return command
    if not command[index].isdigit():
        return command
    return [*command[:index], b"%d" % held_expiry_ms(int(command[index]) + skew_ms), *command[index + 1 :]]
