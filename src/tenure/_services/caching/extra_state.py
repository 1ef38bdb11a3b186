"""Finds a value's *extra state*: what a function can see in the value, but its form (see `keys`) omits. Thread-safe.

The rule is the same for every class. All attributes count, except for a dataclass's fields, which the
form has, and the values of a `cached_property`, which the function would compute itself. So does the class, if the form
does not name it.
"""

import contextlib
import dataclasses
from collections import OrderedDict
from datetime import datetime, time
from enum import Enum
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, NamedTuple
lazy from collections.abc import Callable

from tenure._services.caching.names import qualified_name
from tenure._services.models.parts import COLLECTION_TYPES, SCALAR_TYPES, has_native_content, structure_of

# The types whose instances have no extra state of their own.
PLAIN_TYPES = frozenset({type(None), bool, *SCALAR_TYPES, *COLLECTION_TYPES} - {time})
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


def find_layout(kind: type) -> Layout:
    fields, base = None, None
    if dataclasses.is_dataclass(kind) and not issubclass(kind, (*SCALAR_TYPES, Enum)):
        fields = tuple(field.name for field in dataclasses.fields(kind))
        base = next(filter(has_native_content, kind.__mro__), None)
    owners = [owner for owner in reversed(kind.__mro__) if owner not in PLAIN_TYPES]
    attributes = {name: attribute for owner in owners for name, attribute in vars(owner).items()}
    omitted = structure_of(kind).memos.union(fields or ())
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
