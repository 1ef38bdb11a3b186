"""Keys and values. A key such as "0a" begins with the number of its group, and "0" is the range of all its keys."""

from typing import NamedTuple


class Expiring(NamedTuple):
    """A value with a TTL. Other values are plain numbers."""

    number: int


class KeepTtl(NamedTuple):
    """A write that changes the number, and leaves the TTL as it is."""

    number: int
    keeps: bool = True  # distinguishes the tuple from an `Expiring`


def group_of(key):
    return int(key[0])


def is_range(read):
    return len(read) == 1


def select(data, *reads):
    """Return the items of `data` that any of the keys or ranges includes."""
    return frozendict({key: value for key, value in data.items() if key.startswith(reads)})


def updated(data, writes):
    """Return `data` after the writes. None deletes a key."""
    result = dict(data)
    for key, value in writes.items():
        if isinstance(value, KeepTtl):
            result[key] = Expiring(value.number) if isinstance(data.get(key), Expiring) else value.number
        else:
            result[key] = value
    return frozendict({key: value for key, value in result.items() if value is not None})
