"""Flags a resent request as a retry when the outcome of the original is unknown.

Because the original may still arrive later, the leader stores its answer to every flagged request, even one that
changed nothing, and replays that answer for any duplicate. The flag is encoded by padding one of the request's varints.
See `_store/deduplication.pxd` and `_store/locks.pxd` for the formats.
"""

import re

from tenure._api.codec import locks
from tenure._wire.varints import VARINT_PATTERN, pad_varint

# Request type, session id, two numbers.
NUMBERED_HEADER_PATTERN = re.compile(rb"\x03.{8}" + VARINT_PATTERN * 2, re.DOTALL)
NUMBER_PATTERN = re.compile(rb"\x03.{8}" + VARINT_PATTERN, re.DOTALL)


def mark_as_impatient(numbered: bytes) -> bytes:
    """Ask the leader to refuse a numbered request, if it would have to wait for a turn or a claim."""
    head = NUMBER_PATTERN.match(numbered)
    return numbered if head is None else pad_varint(head[0]) + numbered[head.end() :]


def mark_as_retry(request: bytes) -> bytes:
    """Mark `request` as a retry if its type requires that. The request must not already be marked.

    Two types need the mark: lock acquisitions, and writes that carry a client id and sequence number for deduplication.
    """
    if head := NUMBERED_HEADER_PATTERN.match(request):
        end = head.end()
    elif locks.kind_of(request) == locks.ACQUIRE:
        end = len(request)
    else:
        return request
    return pad_varint(request[:end]) + request[end:]
