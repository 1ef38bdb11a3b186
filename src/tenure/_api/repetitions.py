"""Marks a request as a repetition: it is sent again while the outcome of an earlier copy is unknown.

The earlier copy may still arrive. So the leader keeps its answer to a marked request even if nothing changed, and gives
the same answer to every other copy. `_store/deduplication.pxd` and `_store/locks.pxd` describe the mark.
"""

from __future__ import annotations

import re

from tenure._api.codec import locks

__all__ = ["as_repetition"]

NUMBERED_HEAD = re.compile(rb"\x03.{8}(?:[\x80-\xff]*[\x00-\x7f]){2}", re.DOTALL)  # language, session, two numbers


def as_repetition(request: bytes) -> bytes:
    """Return the unmarked `request` with the mark added. Only numbered writes and lock acquisitions need a mark."""
    if head := NUMBERED_HEAD.match(request):
        end = head.end()
    elif locks.kind_of(request) == locks.TAKE:
        end = len(request)
    else:
        return request
    return request[: end - 1] + bytes((request[end - 1] | 0x80, 0)) + request[end:]
