"""Splits a sequence into parts that are small enough for one command or one pipeline."""

import collections
lazy from collections.abc import Callable, Iterable, Iterator

Address = tuple[int, bytes]  # (database, key)

PART_BYTES = 1 << 20
PART_ELEMENTS = 1000


def split_into_parts[T](elements: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Yield lists of bounded length and size. An oversized element gets its own list."""
    part: list[T] = []
    total = 0
    for element in elements:
        size = size_of(element)
        if part and (total + size > PART_BYTES or len(part) == PART_ELEMENTS):
            yield part
            part, total = [], 0
        part.append(element)
        total += size
    if part:
        yield part


def batches_by_database(addresses: Iterable[Address]) -> Iterator[tuple[int, list[bytes]]]:
    """Yield (database, keys) batches."""
    names = collections.defaultdict(list)
    for database, key in addresses:
        names[database].append(key)
    for database in sorted(names):
        for part in split_into_parts(names[database], len):
            yield database, part
