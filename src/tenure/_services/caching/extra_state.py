"""Finds a value's *extra state*: what a function can see in the value, but its form (see `keys`) omits. Thread-safe.

The rule is the same for every class. All attributes count, except for a dataclass's fields, which the
form has, and the values of a `cached_property`, which the function would compute itself. So does the class, if the form
does not name it.
"""

import contextlib
import dataclasses
import weakref
from collections import OrderedDict
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, NamedTuple
from uuid import UUID
lazy from collections.abc import Callable, Iterable

from tenure._services.caching.names import qualified_name

SCALAR_TYPES = (str, int, float, bytes, date, time, timedelta, UUID, Decimal)
COLLECTION_TYPES: tuple[type[Any], ...] = (list, tuple, set, frozenset, dict, frozendict)
# The types whose instances have no extra state of their own.
PLAIN_TYPES = frozenset({type(None), bool, *SCALAR_TYPES, *COLLECTION_TYPES} - {time})
IMMUTABLE_TYPE_FLAG = 1 << 8  # set for the classes that are written in C
MAX_REMEMBERED_CLASSES = 1024


class Layout(NamedTuple):
    """Where the instances of a class keep their state.

    Attributes:
        fields: the names of the fields that the form has. None unless the form is that of a dataclass.
        omitted: the names of the attributes that are not extra state.
        slots: the descriptors of the other slots, by name.
        unnamed_class: the name of the class if the form omits it, or else None.
        base: a class written in C whose content the form omits, or None.
    """

    fields: tuple[str, ...] | None
    omitted: frozenset[str]
    slots: tuple[tuple[str, MemberDescriptorType], ...]
    unnamed_class: str | None
    base: type[Any] | None


def is_cached_property(attribute: object) -> bool:
    """Whether a class attribute is a `cached_property`. Django and other libraries have their own, of that name."""
    return any(base.__name__ == "cached_property" for base in type(attribute).__mro__)


def has_native_content(kind: type) -> bool:
    return bool(kind.__flags__ & IMMUTABLE_TYPE_FLAG) and kind.__basicsize__ > object.__basicsize__


def is_proxy(kind: type) -> bool:
    """Whether instances may pose as objects of another class. Asking an instance would evaluate it, if it is lazy."""
    return kind in weakref.ProxyTypes or any("__class__" in vars(base) for base in kind.__mro__[:-1])


def find_layout(kind: type) -> Layout:
    fields, base = None, None
    if dataclasses.is_dataclass(kind) and not issubclass(kind, (*SCALAR_TYPES, Enum)):
        fields = tuple(field.name for field in dataclasses.fields(kind))
        base = next(filter(has_native_content, kind.__mro__), None)
    owners = [owner for owner in reversed(kind.__mro__) if owner not in PLAIN_TYPES]
    attributes = {name: attribute for owner in owners for name, attribute in vars(owner).items()}
    omitted = frozenset((*(fields or ()), *(name for name, one in attributes.items() if is_cached_property(one))))
    slots = tuple(
        (name, one)
        for name, one in attributes.items()
        if type(one) is MemberDescriptorType and name not in omitted and name not in ("__dict__", "__weakref__")
    )
    is_named = fields is not None or issubclass(kind, list | tuple) or kind in (datetime, time)
    return Layout(fields, omitted, slots, None if is_named else qualified_name(kind), base)


# Cached, because inspecting a class would dominate the cost of a cache hit.
layout_of: Callable[[type], Layout] = lru_cache(MAX_REMEMBERED_CLASSES)(find_layout)


def extra_state_of(value: Any) -> dict[str, object]:
    """Return a value's extra state by name, without that of its items and fields. Empty for most values."""
    if (kind := type(value)) in PLAIN_TYPES or issubclass(kind, Enum):
        return {}
    _, omitted, slots, unnamed_class, base = layout_of(kind)
    attributes = getattr(value, "__dict__", {})
    state = {} if omitted.issuperset(attributes) else {name: attributes[name] for name in attributes.keys() - omitted}
    for name, slot in slots:
        with contextlib.suppress(AttributeError):  # the slot is empty
            state[name] = slot.__get__(value)
    if unnamed_class is not None:
        state["<class>"] = unnamed_class
    if base is not None:  # the content of any other base is unknown, so it is represented by a value without a form
        state["<content>"] = base(value) if issubclass(base, COLLECTION_TYPES) else NotImplemented
    if issubclass(kind, OrderedDict):
        state["<order>"] = list(value)
    elif issubclass(kind, (datetime, time)) and value.fold:
        state["<fold>"] = value.fold
    return state


def is_immutable(value: Any) -> bool:
    """Whether neither a value's form nor its extra state can change. Even a hashable value may be mutable."""
    kind: Any = type(value)
    if kind in SCALAR_TYPES:  # a large collection has many of these
        return True
    if is_proxy(kind):
        return False
    if (fields := layout_of(kind).fields) is not None:
        options = vars(kind).get("__dataclass_params__")  # an undecorated subclass accepts new attributes
        if options is None or not options.frozen or extra_state_of(value):
            return False
        return are_immutable(getattr(value, name, None) for name in fields)
    if issubclass(kind, Enum) or not issubclass(kind, (*SCALAR_TYPES, *COLLECTION_TYPES)):
        return True  # an enum's form is its name, and other objects, such as sentinels, have no form
    if issubclass(kind, (list, set, dict)) or hasattr(value, "__dict__") or layout_of(kind).slots:
        return False
    parts = value.items() if issubclass(kind, frozendict) else value if issubclass(kind, COLLECTION_TYPES) else ()
    return are_immutable(parts)


def are_immutable(values: Iterable[object]) -> bool:
    try:
        return all(map(is_immutable, values))
    except RecursionError:  # a value contains itself
        return False
