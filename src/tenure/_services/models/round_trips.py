"""Compares a value with the copy that JSON gives back. Thread-safe.

The comparison reports every difference in classes, time zones, order and attributes, and does not rely on a model's
`==`. Each service decides which differences it can accept.
"""

import threading
from collections import defaultdict
from collections.abc import Mapping, Set
from datetime import datetime, time, timezone
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import FunctionType, MethodType
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo
lazy from collections.abc import Callable, Container, Iterator

from tenure._process.signals import is_from_signal_handler
from tenure._services.models.hints import is_model
from tenure._services.models.parts import ABSENT, FIELDS_SET, has_native_content, parts_of, structure_of
from tenure._services.models.plain_data import PLAIN_CLASSES, as_plain_data
lazy from tenure._services.models.parts import Parts

LOCKS = (threading.Lock, type(threading.RLock()))  # a copy has a new one, which is as good


class Pair(NamedTuple):
    """A part of a value, and the corresponding part of the copy. One of them may be `ABSENT`.

    Attributes:
        differs: whether they differ by themselves. Their own parts have separate pairs.
        owner, step: the pair that contains this one, or None for the whole value, and the position or name in it.
    """

    written: Any
    read: Any
    differs: bool
    owner: Pair | None
    step: Any

    def trail(self) -> list[tuple[Any, Any]]:
        """Return each written value that contains this part, from the outermost, with the step that leads on."""
        return [] if self.owner is None else [*self.owner.trail(), (self.owner.written, self.step)]

    def path(self) -> tuple[Any, ...]:
        """Return the steps of the trail."""
        return () if self.owner is None else (*self.owner.path(), self.step)


def compare(
    written: object, read: object, list_parts: Callable[[Any], Parts] = parts_of, known: Container[tuple[int, int]] = ()
) -> Iterator[Pair]:
    """Yield the pairs of parts, except identical objects, equal JSON scalars, and those whose ids are `known`."""
    pending: list[tuple[Any, Any, Pair | None, Any]] = [(written, read, None, None)]
    seen = set()
    for one, other, owner, step in pending:
        if one is other or (ids := (id(one), id(other))) in seen or ids in known:
            continue
        if step == FIELDS_SET or not have_like_parts(type(one), type(other)):
            yield Pair(one, other, not is_same(one, other), owner, step)
            continue
        seen.add(ids)
        is_mapping = structure_of(type(one)).collection is Mapping
        is_reordered = is_mapping and list(one) != list(other) and one.keys() == other.keys()
        differs = is_reordered or type(one) is not type(other) or factory_of(one) is not factory_of(other)
        yield (pair := Pair(one, other, differs, owner, step))
        parts = list_parts(in_order(one))
        copies = list_parts({key: other[key] for key in one} if is_reordered else in_order(other))
        for name in parts | copies:
            part, copy = parts.get(name, ABSENT), copies.get(name, ABSENT)
            if type(part) not in PLAIN_CLASSES or type(part) is not type(copy) or part != copy:
                pending.append((part, copy, pair, name))


def find_likeness(kind: Any, other: Any) -> bool:
    """Whether instances of two classes are compared part by part: two collections, models or plain objects."""
    if collection := structure_of(kind).collection:
        return collection is structure_of(other).collection
    has_only_attributes = kind.__eq__ is object.__eq__ and not any(map(has_native_content, kind.__mro__))
    is_plain = kind is other and (kind is MethodType or has_only_attributes) and not issubclass(kind, Enum)
    return is_plain or (is_model(kind) and is_model(other))


have_like_parts: Callable[[type, type], bool] = lru_cache(1024)(find_likeness)


def in_order(value: Any) -> Any:
    """Return the items of a set in the order of its JSON, and any other value as it is."""
    is_set = structure_of(type(value)).collection is list and isinstance(value, Set)
    return sorted(value, key=lambda item: repr(as_plain_data(item))) if is_set else value


def factory_of(value: object) -> object:
    """Return the default factory of a `defaultdict`, and None for any other value."""
    return value.default_factory if type(value) is defaultdict else None


def is_same(one: Any, other: Any) -> bool:
    if (kind := type(one)) is not type(other):
        return False
    if issubclass(kind, (datetime, time)):  # in the hour in which clocks change, `==` depends on the `tzinfo` object
        return bool(one.isoformat() == other.isoformat()) and zone_of(one) == zone_of(other)
    if kind is FunctionType:  # a constructor may define one
        one, other = ((each.__code__, each.__closure__, each.__defaults__) for each in (one, other))
    return repr(one) == repr(other) if kind in (Decimal, float) else kind in LOCKS or is_equal(one, other)


def is_equal(one: Any, other: Any) -> bool:
    """Like `==`, but also for arrays, which compare each element. False if the comparison fails."""
    try:
        return (equal := one == other) is True or (
            equal is not False and one.shape == other.shape and bool(equal.all())
        )
    except Exception as error:  # a list of arrays has no truth value
        if is_from_signal_handler(error):
            raise
        return False


def zone_of(moment: datetime | time) -> list[Any]:
    """Return what the text of a moment omits: its zone or the zone's key, the name of a fixed offset, and `fold`.

    Fixed offsets of all classes count as one.
    """
    if (zone := moment.tzinfo) is not None and type(zone) is not timezone:
        key = zone.key if isinstance(zone, ZoneInfo) else None
        return [key or (zone if zone.utcoffset(None) is None else None), None, moment.fold]
    is_named = zone is not None and zone.tzname(None) != timezone(zone.utcoffset(None)).tzname(None)
    return [None, moment.tzname() if is_named else None, moment.fold]
