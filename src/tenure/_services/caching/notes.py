"""Decides whether a cached result comes back from JSON, and restores the few things that JSON loses.

A *note* lists those things in a dictionary. Under `OWN`, it has what the value itself has lost: the class of a number
or of a standard container, the zone of a `datetime` or `time`, or the unset fields of a pydantic model. Its other items
are the notes of the value's parts. A result with any other difference is not stored, except that a subclass of `str` or
`int` may become the plain type where the annotation does not name it.
"""

from collections import Counter, OrderedDict, defaultdict
from collections.abc import Mapping
from datetime import datetime, time, timezone
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import batched, chain
from operator import attrgetter
from typing import Any
from zoneinfo import ZoneInfo
lazy from collections.abc import Callable, Iterable

from tenure._services.models.hints import is_named_tuple
from tenure._services.models.parts import ABSENT, FIELDS_SET, parts_of, structure_of
from tenure._services.models.round_trips import compare, factory_of, in_order, zone_of
lazy from tenure._services.models.round_trips import Pair

type Note = dict[str, Any]

OWN = ""
CONTAINERS = (list, tuple, set, frozenset, dict, frozendict, Counter, OrderedDict, defaultdict)
RESTORERS: dict[str, Callable[[Any], Any]] = {
    **{kind.__name__: kind for kind in (int, *CONTAINERS)},
    **{f"defaultdict({kind.__name__})": partial(defaultdict, kind) for kind in (int, float, list, set, dict)},
    "value": attrgetter("value"),
}


class Unstorable(Exception):
    """A part of a result would not come back as it is. The message names the part, and shows no value."""

    def __init__(self, trail: Iterable[tuple[Any, Any]], reason: str) -> None:
        place = "result"
        for owner, step in trail:  # a key is shown only if it looks like the name of a field, since it may be a secret
            name = str(name_of(owner, step))
            place += "" if name.startswith("__pydantic") else f".{name}" if name.replace("_", "").isalpha() else "[…]"
        super().__init__(f"`{place}` {reason}")


def name_of(owner: Any, step: Any) -> object:
    """Return the name of an attribute or of a named tuple's field, the key of a mapping's value, or else a position."""
    if isinstance(step, int) and isinstance(owner, Mapping):
        return parts_of(owner).get(step - 1) if step % 2 else step
    return dict(enumerate(owner._fields)).get(step, step) if is_named_tuple(type(owner)) else step


def note_for(result: object, loaded: object, is_named: Callable[[type, Pair], bool]) -> Note:
    """Return the note that turns `loaded` into `result`, which is empty if they are the same. Raises `Unstorable`."""
    note: Note = {}
    for pair in compare(result, loaded):
        if not pair.differs:
            continue
        kind, other = type(pair.written), type(pair.read)
        is_subclass = other in (str, int) and issubclass(kind, other) and pair.written == pair.read
        if not is_subclass or kind is bool or is_named(kind, pair):
            inner = note
            for step in pair.path():
                inner = inner.setdefault(str(step), {})
            inner[OWN] = loss_in(pair)
    return note


def loss_in(pair: Pair) -> object:
    """Return what a note says about a difference, or raise `Unstorable`."""
    written, read = pair.written, pair.read
    kind, other = type(written), type(read)
    if pair.step == FIELDS_SET:
        return sorted(written ^ read)
    if kind is other and isinstance(written, datetime | time) and (zone := zone_of(written)) != zone_of(read):
        if not isinstance(zone[0], str | None):
            raise Unstorable(pair.trail(), "has a time zone that is neither a `ZoneInfo` nor a fixed offset")
        return zone
    if kind is int and other in (float, Decimal) and written == read:
        return "int"
    if isinstance(read, Enum) and type(read.value) is kind and read.value == written:
        return "value"
    is_alike = kind in CONTAINERS and structure_of(kind).collection is structure_of(other).collection
    if is_alike and (name := container_name(written)) in RESTORERS and name != container_name(read):
        return name
    if read is ABSENT and isinstance(pair.step, str):
        raise Unstorable(pair.trail(), "is not stored, since the constructor does not take it")
    if kind is other or read is ABSENT or written is ABSENT:
        raise Unstorable(pair.trail(), "would come back with another value")
    raise Unstorable(pair.trail(), f"has the class `{kind.__name__}`, but would come back as `{other.__name__}`")


def container_name(value: object) -> str:
    factory = factory_of(value)
    return f"defaultdict({getattr(factory, '__name__', '')})" if type(value) is defaultdict else type(value).__name__


def restore(value: Any, note: Note) -> Any:
    """Apply a note to a value that has just been loaded. This is on the path of a cache hit."""
    kind, own = type(value), note.get(OWN)
    if type(own) is list:
        if kind is set:
            return value.symmetric_difference(own)
        key, name, fold = own
        zone = ZoneInfo(key) if key else timezone(value.utcoffset(), name) if name else value.tzinfo
        return value.replace(tzinfo=zone, fold=fold)
    if len(note) > (own is not None):
        if (collection := structure_of(kind).collection) is None:
            for name, inner in note.items():
                object.__setattr__(value, name, restore(getattr(value, name), inner))
            return value
        items = list(in_order(value) if collection is list else chain.from_iterable(value.items()))
        for position in note.keys() - {OWN}:
            items[int(position)] = restore(items[int(position)], note[position])
        if own is None and kind not in CONTAINERS:
            return tuple.__new__(kind, items) if issubclass(kind, tuple) else kind(items)
        own = own or container_name(value)
        value = items if collection is list else dict(batched(items, 2, strict=True))
    return RESTORERS[own or OWN](value)
