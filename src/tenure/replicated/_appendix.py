"""An *appendix* is a dictionary of plain values behind a pickle. Release 3dd9f532 ignores it.

    pickle;  a pickle of the dictionary;  that one's size in 4 bytes;  MARK

A pickle ends with a full stop, so the last byte shows whether there is an appendix.
"""

from __future__ import annotations

import pickle
from typing import Any

__all__ = ["CLASS_ATTRIBUTES", "FIELDS", "PROTOCOL", "RAISES", "appendix", "appendix_of"]

PROTOCOL = 5  # of pickle; fixed, since members may run different versions of Python
MARK = b"+"
TAIL_BYTES = 5

# The keys:
FIELDS = "f"  # the layout of each dataclass, by the class's name
RAISES = "r"  # of a call: the names of the exceptions that are its answer
CLASS_ATTRIBUTES = "c"  # of a snapshot: a second pickle follows the first


def appendix(values: dict[str, Any]) -> bytes:
    """Return the bytes to append. Empty values are left out."""
    if not (values := {key: value for key, value in values.items() if value}):
        return b""
    data = pickle.dumps(values, PROTOCOL)
    return data + len(data).to_bytes(4, "little") + MARK


def appendix_of(data: bytes) -> dict[str, Any]:
    """Return the dictionary behind a pickle; an empty one if there is none."""
    if not data.endswith(MARK):
        return {}
    values: dict[str, Any] = pickle.loads(data[-TAIL_BYTES - int.from_bytes(data[-TAIL_BYTES:-1], "little") :])
    return values
