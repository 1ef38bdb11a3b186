"""What an author must know about the requests that it evaluates. `_store/locks.pxd` and its kin have their formats."""

from __future__ import annotations

import hashlib
from typing import NamedTuple

from tenure._store import locks

__all__ = ["LockRequest", "lock_request", "read_before"]

TRANSACTION, NUMBERED = 2, 3  # languages
SESSION_BYTES = 8


def number_at(data: bytes, at: int) -> tuple[int, int]:
    """Return a number and the offset behind it. Raises `IndexError`."""
    number = shift = 0
    while data[at] & 0x80 and shift < 63:
        number, shift, at = number | (data[at] & 0x7F) << shift, shift + 7, at + 1
    return number | data[at] << shift, at + 1


def bytes_of(number: int) -> bytes:
    found = bytearray()
    while number > 0x7F:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*found, number])


class LockRequest(NamedTuple):
    """A lock's request, cut around its two durations.

    Attributes:
        topic: stands for the lock's name in the table of posts.
    """

    kind: int
    topic: int
    head: bytes
    ttl_ms: int
    timeout_ms: int
    is_padded: bool
    tail: bytes

    def adjusted(self, grace_ms: int, waited_ms: int) -> bytes:
        """Return the request with a longer TTL (rule 9), and with what is left of its timeout."""
        timeout_ms = self.timeout_ms
        if self.kind == locks.TAKE and timeout_ms < locks.FOR_EVER_MS:
            timeout_ms = max(0, timeout_ms - waited_ms)
        timeout = bytes_of(timeout_ms)
        if self.is_padded:
            timeout = timeout[:-1] + bytes([timeout[-1] | 0x80, 0])
        return self.head + bytes_of(min(self.ttl_ms + grace_ms, locks.FOR_EVER_MS)) + timeout + self.tail


def lock_request(request: bytes) -> LockRequest | None:
    """Return None for another request, or a malformed one."""
    if not (kind := locks.kind_of(request)):
        return None
    try:
        size, name_at = number_at(request, 2)
        _, ttl_at = number_at(request, name_at + size)
        ttl_ms, timeout_at = number_at(request, ttl_at)
        timeout_ms, end = number_at(request, timeout_at)
    except IndexError:
        return None
    topic = int.from_bytes(hashlib.sha256(request[name_at : name_at + size]).digest()[:7]) + 1
    is_padded = end - timeout_at > 1 and request[end - 1] == 0
    return LockRequest(kind, topic, request[:ttl_at], ttl_ms, timeout_ms, is_padded, request[end:])


def read_before(request: bytes, version: int) -> bool:
    """Whether it is a transaction that has read something in a state before `version`."""
    try:
        at = 0
        if request[0] == NUMBERED:
            at = number_at(request, number_at(request, 1 + SESSION_BYTES)[1])[1]
        if request[at] != TRANSACTION:
            return False
        read, at = number_at(request, number_at(request, at + 1)[1])
        keys, at = number_at(request, at)
        return read < version and (keys > 0 or number_at(request, at)[0] > 0)
    except IndexError:
        return False
