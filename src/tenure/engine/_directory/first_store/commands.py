"""Parses the commands in the legacy store's log, applying the same validation as that store did.

    command     version u8 = 1, opcode u8, flags u16, count u32, hint u64, instant i64 (ms); then its arguments
    argument    size u32, bytes

Everything is little-endian. The hint is a timestamp: milliseconds in the high bits, and a counter in the low 16.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

COMMAND_HEADER = struct.Struct("<BBHIQq")
SIZE = struct.Struct("<I")
VERSION = 1
MAX_ARGUMENT_BYTES = 64 << 20
DELTA_BYTES = 8


class Opcode(IntEnum):
    """The operation that a command performs."""

    SET = 1
    GETSET = 2
    SETNX = 3
    GETDEL = 4
    DEL = 5
    MSET = 6
    APPEND = 7
    INCRBY = 8
    CAS = 9
    EXPIREAT = 10
    PERSIST = 11
    FLUSHALL = 12
    COLLECT = 13
    CEILING = 14
    BATCH = 15


class Flag(IntEnum):
    """Command options. The first four apply to SET, `ABSENT` applies to CAS, and the rest apply to EXPIREAT."""

    NX = 1
    XX = 2
    GET = 4
    KEEPTTL = 8
    ABSENT = 16
    ENDLESS = 32
    ENDING = 64
    LATER = 128
    EARLIER = 256


# The opcodes that take a fixed number of arguments. All others take one or more.
FIXED_ARGUMENT_COUNTS = {
    Opcode.SET: 2,
    Opcode.GETSET: 2,
    Opcode.SETNX: 2,
    Opcode.GETDEL: 1,
    Opcode.APPEND: 2,
    Opcode.INCRBY: 2,
    Opcode.CAS: 3,
    Opcode.EXPIREAT: 1,
    Opcode.PERSIST: 1,
    Opcode.FLUSHALL: 0,
    Opcode.CEILING: 0,
}
ALLOWED_FLAGS = {
    Opcode.SET: Flag.NX | Flag.XX | Flag.GET | Flag.KEEPTTL,
    Opcode.CAS: Flag.KEEPTTL | Flag.ABSENT,
    Opcode.EXPIREAT: Flag.ENDLESS | Flag.ENDING | Flag.LATER | Flag.EARLIER,
}
OPCODES_WITH_TIME = (Opcode.SET, Opcode.CAS, Opcode.EXPIREAT, Opcode.CEILING)
OPCODES_REQUIRING_TIME = (Opcode.EXPIREAT, Opcode.CEILING)


class Command(NamedTuple):
    """A parsed command from the legacy store's log."""

    opcode: Opcode
    flags: int
    hint: int
    instant: int
    arguments: list[bytes]


def parse(data: bytes, *, inside: bool = False) -> Command | None:
    """Parse a command, or return None if it is malformed. Set `inside` for a command nested in a batch."""
    if len(data) < COMMAND_HEADER.size or data[0] != VERSION:
        return None
    _, number, flags, count, hint, instant = COMMAND_HEADER.unpack_from(data)
    if not Opcode.SET <= number <= Opcode.BATCH or hint >> 63 or instant < 0:
        return None
    opcode = Opcode(number)
    if not is_valid_header(opcode, flags, count, instant) or (inside and opcode in (Opcode.BATCH, Opcode.CEILING)):
        return None
    arguments = split(data, count)
    if arguments is None or not are_arguments_valid(opcode, flags, arguments):
        return None
    return Command(opcode, flags, hint, instant, arguments)


def is_valid_header(opcode: Opcode, flags: int, count: int, instant: int) -> bool:
    """Whether the header is valid for the opcode."""
    if flags & ~ALLOWED_FLAGS.get(opcode, 0) or (
        count != FIXED_ARGUMENT_COUNTS[opcode] if opcode in FIXED_ARGUMENT_COUNTS else count == 0
    ):
        return False
    if opcode is Opcode.MSET and count % 2:
        return False
    if instant == 0 and opcode in OPCODES_REQUIRING_TIME:
        return False
    return (instant == 0 or opcode in OPCODES_WITH_TIME) and are_flags_consistent(opcode, flags, instant)


def are_flags_consistent(opcode: Opcode, flags: int, instant: int) -> bool:
    """Whether the flags are consistent with each other and with the expiry time."""
    if opcode is Opcode.EXPIREAT:
        alone = not flags & Flag.ENDLESS or flags == Flag.ENDLESS
        return alone and flags & (Flag.LATER | Flag.EARLIER) != Flag.LATER | Flag.EARLIER
    both = opcode is Opcode.SET and flags & (Flag.NX | Flag.XX) == Flag.NX | Flag.XX
    return not both and not (instant and flags & Flag.KEEPTTL)


def split(data: bytes, count: int) -> list[bytes] | None:
    """Return the command's arguments, or None if their sizes do not match the length of `data`."""
    arguments = []
    offset = COMMAND_HEADER.size
    for _ in range(count):
        if len(data) - offset < SIZE.size:
            return None
        (size,) = SIZE.unpack_from(data, offset)
        offset += SIZE.size
        if size > len(data) - offset:
            return None
        arguments.append(data[offset : offset + size])
        offset += size
    return arguments if offset == len(data) else None


def are_arguments_valid(opcode: Opcode, flags: int, arguments: list[bytes]) -> bool:
    """Whether the arguments are valid for the opcode."""
    if opcode is Opcode.BATCH:
        return all(parse(argument, inside=True) is not None for argument in arguments)
    if any(len(argument) > MAX_ARGUMENT_BYTES for argument in arguments):
        return False
    if opcode is Opcode.INCRBY:
        return len(arguments[1]) == DELTA_BYTES
    return not (opcode is Opcode.CAS and flags & Flag.ABSENT and arguments[1])
