"""Selects one page of a listing, by a prefix that an operator typed and by an offset."""

import re
import sys
from typing import NamedTuple
lazy from collections.abc import Callable

from tenure._observation.inspection import display_bytes, prefix_range
lazy from tenure._observation.inspection import Names

ESCAPE = re.compile(r"(\\(?:[nrt]|x[0-9a-f]{2}|u[0-9a-f]{4}|U[0-9a-f]{8}))")  # as written by `display_bytes`
MAX_RANGES = 16


class Query(NamedTuple):
    """Asks for the rows whose names begin with `prefix`, without the first `offset` of them."""

    prefix: str = ""
    offset: int = 0


class Listing[T](NamedTuple):
    """One page of the `total` rows that match a query. `total` can be too high, except on the last page."""

    rows: list[T]
    offset: int
    total: int
    page_size: int


def read_page[T](read: Callable[[int], list[T]], count: int, offset: int, page_size: int) -> Listing[T]:
    """Return the page at `offset`, or the last page if the listing has become shorter than that.

    `read(limit)` returns the rows for the first `limit` of `count` stored entries. It may omit entries, such as those
    that have expired.
    """
    limit = end = offset + page_size
    while len(rows := read(min(limit, count + page_size))) < end and limit < count:
        limit *= 2
    if offset >= len(rows):
        offset = max(0, len(rows) - 1) // page_size * page_size
    return Listing(rows[offset : offset + page_size], offset, len(rows) if limit >= count else count, page_size)


def matching_ranges(text: str, count: Callable[[Names], int], stem: bytes = b"") -> list[Names]:
    """Return the ranges of the names that begin with `stem` and then `text`, either literally or as they are displayed.

    An escape sequence has several readings, so `count` is used to discard those that match nothing. The ranges are
    disjoint and sorted.
    """
    prefixes = [stem]
    for part in ESCAPE.split(text):
        prefixes = [prefix + reading for prefix in prefixes for reading in readings_of(part)]
        if len(prefixes) > 1:
            prefixes = [prefix for prefix in prefixes if count(prefix_range(prefix))][:MAX_RANGES]
    return [prefix_range(prefix) for prefix in sorted(prefixes)]


def readings_of(part: str) -> set[bytes]:
    """Return the bytes that are displayed as `part`, which is either one escape sequence or has none."""
    literal = part.encode(errors="surrogatepass")
    if not ESCAPE.fullmatch(part):
        return {literal}
    digits = part[2:]
    code = int(digits, 16) if digits else ord(literal.decode("unicode_escape"))
    byte, character = bytes([code % 256]), chr(min(code, sys.maxunicode)).encode(errors="surrogatepass")
    return {literal, *(reading for reading in (byte, character) if display_bytes(reading) == part)}
