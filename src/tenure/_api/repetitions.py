"""Marks a request as a repetition: it is sent again while the outcome of an earlier copy is unknown.

The earlier copy may still arrive. So the leader keeps its answer to a marked request even if nothing changed, and gives
the same answer to every other copy. The mark is a padding of one of the request's varints; `_store/deduplication.pxd`
and `_store/locks.pxd` have the formats.
"""

from __future__ import annotations

import re

from tenure._api.codec import locks
from tenure._wire.varints import VARINT_PATTERN, pad_varint

__all__ = ["as_repetition"]

NUMBERED_HEAD = re.compile(rb"\x03.{8}" + VARINT_PATTERN * 2, re.DOTALL)  # language, session, two numbers


def as_repetition(request: bytes) -> bytes:
    """Return the unmarked `request` with the mark added, or unchanged if it needs no mark.

    Two kinds of requests need one: lock acquisitions, and writes that carry a client's id and a sequence number, by
    which the leader recognizes duplicates.
    """
    if head := NUMBERED_HEAD.match(request):
        end = head.end()
    elif locks.kind_of(request) == locks.TAKE:
        end = len(request)
    else:
        return request
    return pad_varint(request[:end]) + request[end:]
