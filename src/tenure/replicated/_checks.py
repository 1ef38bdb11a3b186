"""Embeds a checksum of the caller's previous answer in each request number, to detect members that diverge.

    number = MARK | count << CHECKSUM_BITS | check

`check` is a 22-bit CRC followed by 2 bits for the kind of answer. If the previous answer is unknown, `check` is 0. The
format is compatible with older releases, which only require each caller's request numbers to increase.
"""

import itertools
import pickletools
from zlib import crc32

from tenure.replicated._outcomes import EXCEPTION, REFUSAL, RESULT

# These values must not change, because members running different versions of tenure compare checksums.
FIRST_NUMBER = MARK = 1 << 63
CHECKSUM_BITS = 24
CHECK_MASK, KIND_MASK = (1 << CHECKSUM_BITS) - 1, 3
KINDS = {RESULT: 1, REFUSAL: 2, EXCEPTION: 3}  # forgotten and cancelled answers have no kind
MAX_CHECKSUMMED_BYTES = 256  # for larger results, only the kind of answer is compared

FRAMING_OPCODES = frozenset({"PROTO", "FRAME", "MEMOIZE", "STOP"})
SCALAR_OPCODES = frozenset({"NONE", "NEWTRUE", "NEWFALSE", "BININT", "BININT1", "BININT2", "LONG1", "BINFLOAT"}).union(
    {"SHORT_BINUNICODE", "SHORT_BINBYTES"}
)


def answer_checksum(answer: bytes) -> int:
    """Return the checksum of `answer`, or 0 if `answer` is empty (unknown)."""
    kind = KINDS.get(answer[0], 0) if answer else 0
    return crc32(answer) << 2 & CHECK_MASK | 1 if kind == 1 and len(answer) <= MAX_CHECKSUMMED_BYTES else kind


def next_number(number: int, answer: bytes) -> int:
    """Return the next request number, given the previous one and its answer."""
    return (number | CHECK_MASK) + 1 | answer_checksum(answer)


def has_answer_mismatch(number: int, last_number: int, last_answer: bytes) -> bool:
    """Whether `number` proves that the caller's previous answer differs from this member's `last_answer`."""
    check = number & CHECK_MASK
    if check == answer_checksum(last_answer) or number < MARK:
        return False
    is_next = number >> CHECKSUM_BITS == (last_number >> CHECKSUM_BITS) + 1  # a call that timed out leaves a gap
    return is_next and is_checksum_mismatch(check, last_answer)


def is_checksum_mismatch(check: int, answer: bytes) -> bool:
    """Whether `answer` definitely does not match the checksum `check`."""
    own = answer_checksum(answer)
    if own == check or not own or not check:
        return False
    return own & KIND_MASK != check & KIND_MASK or is_scalar(answer)


def is_scalar(result: bytes) -> bool:
    """Check, without unpickling, whether `result` holds a scalar with a unique encoding (not a set, tuple or NaN)."""
    if len(result) > MAX_CHECKSUMMED_BYTES:
        return False
    steps = (
        (opcode.name, value) for opcode, value, _ in pickletools.genops(result) if opcode.name not in FRAMING_OPCODES
    )
    (name, value), *rest = itertools.islice(steps, 2)
    return not rest and name in SCALAR_OPCODES and value == value
