"""Marks a request that is sent again while an earlier copy has no outcome.

The earlier copy may still arrive. So the leader keeps its answer to a marked request even if nothing changed, and gives
every other copy the same. `_store/deduplication.pxd` and `_store/locks.pxd` describe the mark.
"""

from __future__ import annotations

import re

from tenure._api.codec import locks
from tenure._wire.varints import VARINT_PATTERN, pad_varint

__all__ = ["as_repetition"]

NUMBERED_HEAD = re.compile(rb"\x03.{8}" + VARINT_PATTERN * 2, re.DOTALL)  # language, session, two numbers


def as_repetition(request: bytes) -> bytes:
    """Return a first copy with the mark. A request that needs no mark is returned as it is."""
    if head := NUMBERED_HEAD.match(request):
        end = head.end()
    elif locks.kind_of(request) == locks.TAKE:
        end = len(request)
    else:
        return request
    return pad_varint(request[:end]) + request[end:]
