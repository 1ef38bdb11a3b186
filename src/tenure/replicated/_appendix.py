"""An *appendix* is a metadata dictionary appended to a pickle, in this format:

    pickle;  the pickled dictionary;  the dictionary's size in 4 bytes;  MARK

A pickle ends with ".", so the last byte shows if there is an appendix. The older release `3dd9f532` ignores appendices.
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

PROTOCOL = 5  # the pickle protocol; fixed, since members may run different Python versions
MARK = b"+"
TAIL_BYTES = 5

# Appendix keys:
FIELDS = "f"  # maps class names to field layouts
ALL_LAYOUTS = "a"  # set if FIELDS is complete; the older release `103f9ecf` stored only dataclass layouts
UNFILLED = "u"  # in snapshots: for each class, the fields that its objects may lack (`unfilled_of`)
RAISES = "r"  # in calls: the names of the declared exceptions
CLASS_ATTRIBUTES = "c"  # in snapshots: set if a second pickle with class attributes follows


def appendix(values: dict[str, Any]) -> bytes:
    """Encode `values` as an appendix, omitting items whose value is falsy."""
    if not (values := {key: value for key, value in values.items() if value}):
        return b""
    data = pickle.dumps(values, PROTOCOL)
    return data + len(data).to_bytes(4, "little") + MARK


def appendix_of(data: bytes) -> dict[str, Any]:
    """Return a pickle's appendix, or an empty dictionary if it has none. Callers must not modify the result."""
    if not data.endswith(MARK):
        return {}
    return loaded(data[-TAIL_BYTES - int.from_bytes(data[-TAIL_BYTES:-1], "little") :])


@functools.lru_cache(maxsize=1024)
def loaded(data: bytes) -> dict[str, Any]:
    """Unpickle an appendix, caching the result."""
    values: dict[str, Any] = pickle.loads(data)
    return values
