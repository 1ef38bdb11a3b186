"""Finds the group of the keys in which rate limits and schedules keep their state.

Such a *record* is not stored in the group of its key's slot, but with the limit or schedule that it belongs to.
"""

import re

from tenure._services.limits.windows import COUNTER_PREFIX
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX

__all__ = ["routing_name"]

COUNTER_KEY = re.compile(rb"%b\d+(?:/\d+)?:(.*)" % COUNTER_PREFIX, re.DOTALL)


def routing_name(key: bytes) -> bytes | None:
    """Return the name whose slot decides the group of a record, or None if `key` is an ordinary key."""
    if key.startswith(RECORD_PREFIX):
        return key
    if key.startswith(REQUEST_PREFIX):
        return RECORD_PREFIX + key.removeprefix(REQUEST_PREFIX)
    return counter[1] if (counter := COUNTER_KEY.fullmatch(key)) else None
