"""What an author must know about the requests that it evaluates. `_store/locks.pxd` and its kin have their formats."""

from __future__ import annotations

import hashlib
from typing import NamedTuple

from tenure._api.codec_python import ONCE, TRANSACTION, split_lock
from tenure._store import locks
from tenure._wire.varints import decode_varint, encode_varint, pad_varint

__all__ = ["LockRequest", "lock_request", "read_before"]

SESSION_BYTES = 8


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
        timeout = pad_varint(encode_varint(timeout_ms)) if self.is_padded else encode_varint(timeout_ms)
        return self.head + encode_varint(min(self.ttl_ms + grace_ms, locks.FOR_EVER_MS)) + timeout + self.tail


def lock_request(request: bytes) -> LockRequest | None:
    """Return None for another request, or a malformed one."""
    if not (kind := locks.kind_of(request)) or (parts := split_lock(request)) is None:
        return None
    name, head, ttl, timeout, tail = parts
    try:
        ttl_ms, timeout_ms = decode_varint(ttl)[0], decode_varint(timeout)[0]
    except IndexError:
        return None
    topic = int.from_bytes(hashlib.sha256(name).digest()[:7]) + 1
    return LockRequest(kind, topic, head, ttl_ms, timeout_ms, len(timeout) > 1 and timeout[-1] == 0, tail)


def read_before(request: bytes, version: int) -> bool:
    """Whether it is a transaction that has read something in a state before `version`."""
    try:
        offset = 0
        if request[0] == ONCE:
            _, offset = decode_varint(request, 1 + SESSION_BYTES)  # the request's number
            _, offset = decode_varint(request, offset)  # the session's oldest open number
        if request[offset] != TRANSACTION:
            return False
        _, offset = decode_varint(request, offset + 1)  # the database
        read_version, offset = decode_varint(request, offset)
        key_count, offset = decode_varint(request, offset)
        return read_version < version and (key_count > 0 or decode_varint(request, offset)[0] > 0)  # or any range
    except IndexError:
        return False
