"""Encodes the steps of a transaction over groups, and decodes their answers. See `_store/two_phase_commit.pyx`."""

from enum import IntEnum
from typing import NamedTuple
lazy from collections.abc import Iterable

from tenure._wire.varints import decode_varint, encode_varint

LANGUAGE = 5
PREPARE, DECIDE, CHECK, FINISH, RESOLVE, FORGET, LIST, PROBE = range(1, 9)
LIST_REQUEST, PROBE_REQUEST = bytes((LANGUAGE, LIST)), bytes((LANGUAGE, PROBE))
ID_BYTES = 16
LEVEL = 21  # the level that a group needs for claims (`_store/state/level.pxd`)
BACKUP_LOCK = b"\0backup"  # while a group's lock of this name is held, PREPARE is answered with BUSY
PART_PREFIX, DECISION_PREFIX = b"part", b"made"  # of the keys in the group's own database


class Status(IntEnum):
    """The outcome of a step."""

    DONE = 0
    CHANGED = 1
    FULL = 2
    NOT_HELD = 3
    BUSY = 5
    TOO_OLD = 6
    TOO_LARGE = 7
    OLD_LEVEL = 8


class Answer(NamedTuple):
    """The answer to a step.

    Attributes:
        number: the group's version. With CHANGED or NOT_HELD, a position in the request; with TOO_LARGE, the limit.
        amount: how many existing keys the part deletes. With TOO_LARGE, the part's size.
    """

    status: int
    number: int
    amount: int


class PartHeader(NamedTuple):
    """The start of a stored part. `prepared_ms` is on the clock of the part's group."""

    decider: int
    decider_version: int
    prepared_ms: int
    timeout_ms: int


def encode(step: int, id: bytes, *numbers: int, tail: bytes = b"") -> bytes:
    """Encode a step that concerns one transaction."""
    return b"".join((bytes((LANGUAGE, step, ID_BYTES)), id, *map(encode_varint, numbers), tail))


def encode_decide(id: bytes, decider_version: int, groups: Iterable[int], transaction: bytes) -> bytes:
    """Encode DECIDE. `groups` are the others that have parts, and `transaction` is empty if it was prepared."""
    listed = b"".join(map(encode_varint, groups))
    return encode(DECIDE, id, decider_version, len(listed), tail=listed + transaction)


def encode_forget(ids: Iterable[bytes]) -> bytes:
    """Encode FORGET."""
    return bytes((LANGUAGE, FORGET)) + b"".join(ids)


def decode_numbers(data: bytes, most: int) -> tuple[list[int], int]:
    """Return up to `most` varints from the start of `data`, and the offset after them."""
    numbers: list[int] = []
    offset = 0
    while offset < len(data) and len(numbers) < most:
        number, offset = decode_varint(data, offset)
        numbers.append(number)
    return numbers, offset


def decode(answer: bytes) -> Answer:
    """Decode the answer to any step."""
    return Answer(*decode_numbers(answer, 3)[0])


def decode_list(answer: bytes) -> set[bytes]:
    """Return the ids of the parts that a group has prepared. If there are none, it has no claims."""
    return {answer[at : at + ID_BYTES] for at in range(decode_numbers(answer, 3)[1], len(answer), ID_BYTES)}


def decode_part(value: bytes) -> PartHeader:
    """Decode the start of a stored part."""
    return PartHeader(*decode_numbers(value, 4)[0])


def decode_decision(value: bytes) -> list[int]:
    """Return the groups that a stored decision lists."""
    return decode_numbers(value, len(value))[0]
