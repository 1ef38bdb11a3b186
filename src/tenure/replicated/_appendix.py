"""An *appendix* is a dictionary of plain values behind a pickle. Release 3dd9f532 ignores it.

    pickle;  a pickle of the dictionary;  that one's size in 4 bytes;  MARK

A pickle ends with a full stop, so the last byte shows whether there is an appendix.
"""

from __future__ import annotations

import functools
import pickle
from typing import Any

__all__ = [
    "ALL_LAYOUTS",
    "CLASS_ATTRIBUTES",
    "FIELDS",
    "MARK",
    "PROTOCOL",
    "RAISES",
    "TAIL_BYTES",
    "UNFILLED",
    "appendix",
    "appendix_of",
    "loaded",
]

PROTOCOL = 5  # of pickle; fixed, since members may run different versions of Python
MARK = b"+"
TAIL_BYTES = 5

# The keys:
FIELDS = "f"  # the layout of each class with fields, by the class's name
ALL_LAYOUTS = "a"  # no layout is left out; release 103f9ecf stored only those of dataclasses
UNFILLED = "u"  # of a snapshot: for each class, the fields that its objects may lack (`unfilled_of`)
RAISES = "r"  # of a call: the names of the exceptions that are its answer
CLASS_ATTRIBUTES = "c"  # of a snapshot: a second pickle follows the first


def appendix(values: dict[str, Any]) -> bytes:
    """Return the bytes to append. Empty values are left out."""
    if not (values := {key: value for key, value in values.items() if value}):
        return b""
    data = pickle.dumps(values, PROTOCOL)
    return data + len(data).to_bytes(4, "little") + MARK


def appendix_of(data: bytes) -> dict[str, Any]:
    """Return the dictionary behind a pickle; an empty one if there is none. Callers must not change it."""
    if not data.endswith(MARK):
        return {}
    return loaded(data[-TAIL_BYTES - int.from_bytes(data[-TAIL_BYTES:-1], "little") :])


@functools.lru_cache(maxsize=1024)
def loaded(data: bytes) -> dict[str, Any]:
    """Return the dictionary of an appendix."""
    values: dict[str, Any] = pickle.loads(data)
    return values
