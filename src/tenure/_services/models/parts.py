"""Lists the parts of a value, and tells whether they can change. Thread-safe.

The *parts* of a value are its items by position and its attributes by name. A mapping's items are its keys and values
in turn. The value of a `cached_property` is no part, since any copy would compute it again.
"""

import dataclasses
import weakref
from collections import deque
from collections.abc import Mapping, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from itertools import chain
from types import MemberDescriptorType, MethodType
from typing import Any, NamedTuple
from uuid import UUID
lazy from collections.abc import Callable, Iterator

from tenure._services.models.hints import field_names_of, is_model
from tenure._services.models.plain_data import PLAIN_CLASSES

type Parts = dict[Any, Any]  # by position or name
type Path = tuple[int | str, ...]

ABSENT: Any = sentinel("ABSENT")
FIELDS_SET = "__pydantic_fields_set__"
SCALAR_TYPES = (str, int, float, bytes, date, time, timedelta, UUID, Decimal)
SCALAR_CLASSES = PLAIN_CLASSES | {*SCALAR_TYPES, datetime}
COLLECTION_TYPES: tuple[type[Any], ...] = (list, tuple, set, frozenset, dict, frozendict)
MUTABLE_COLLECTIONS = (list, set, dict, deque, bytearray)
IMMUTABLE_TYPE_FLAG = 1 << 8  # set for the classes that are written in C


class Structure(NamedTuple):
    """Where the instances of a class keep their parts.

    Attributes:
        collection: `Mapping` for a mapping, `list` for any other collection, and otherwise None.
        memos: the names of the cached properties. Django and other libraries have their own class for those.
        is_data: whether it is a model, a built-in collection, or a subclass of a scalar. Other objects, such as clients
            and loggers, may lead to the whole process.
        is_proxy: whether instances may pose as objects of another class. Asking one would evaluate it, if it is lazy.
    """

    collection: type | None
    fields: list[str]
    slots: list[tuple[str, MemberDescriptorType]]
    memos: frozenset[str]
    is_data: bool
    is_proxy: bool


def find_structure(kind: type) -> Structure:
    members = [(base, name, member) for base in reversed(kind.__mro__) for name, member in vars(base).items()]
    classes = {name: [base.__name__ for base in type(member).__mro__] for _, name, member in members}
    is_builtin = issubclass(kind, (*COLLECTION_TYPES, *MUTABLE_COLLECTIONS))
    is_subclass = issubclass(kind, SCALAR_TYPES) and kind not in SCALAR_CLASSES
    return Structure(
        Mapping if issubclass(kind, Mapping) else list if is_builtin or issubclass(kind, Set) else None,
        field_names_of(kind),
        [(name, one) for base, name, one in members if type(one) is MemberDescriptorType and "__slots__" in vars(base)],
        frozenset(name for name, bases in classes.items() if "cached_property" in bases),
        (is_builtin or is_subclass or is_model(kind)) and not issubclass(kind, Enum),
        kind in weakref.ProxyTypes or any("__class__" in vars(base) for base in kind.__mro__[:-1]),
    )


structure_of: Callable[[type], Structure] = lru_cache(1024)(find_structure)


def has_native_content(kind: type) -> bool:
    """Whether a class is written in C, and keeps data outside the attributes."""
    return bool(kind.__flags__ & IMMUTABLE_TYPE_FLAG) and kind.__basicsize__ > object.__basicsize__


def attributes_of(value: object) -> dict[str, Any]:
    """Return all of an object's attributes, including slots, without running its code or waking a lazy proxy."""
    try:
        attributes = dict(object.__getattribute__(value, "__dict__"))
    except AttributeError:
        attributes = {}
    for name, slot in structure_of(type(value)).slots:
        try:
            attributes[name] = slot.__get__(value)
        except AttributeError:  # the slot is empty
            pass
    return attributes


def parts_of(value: Any) -> Parts:
    """Return the parts of a value."""
    if (kind := type(value)) is MethodType:
        return {"__func__": value.__func__, "__self__": value.__self__}
    collection, fields, _, memos, _, _ = structure_of(kind)
    parts: Parts = {} if kind in COLLECTION_TYPES else attributes_of(value)
    for name in memos:
        parts.pop(name, None)
    for name in fields:
        if name not in parts:  # its value is in the class, or behind a descriptor
            parts[name] = getattr(value, name, ABSENT)
    if collection is not None:
        parts.update(enumerate(value if collection is list else chain.from_iterable(value.items())))
    return parts


def walk(value: object, list_parts: Callable[[Any], Parts] = parts_of) -> Iterator[tuple[Path, Any]]:
    """Yield `value` and each part of the data in it once, with its path. Scalar parts are left out."""
    pending: list[tuple[Path, Any]] = [((), value)]
    seen = set()
    for path, part in pending:
        if id(part) not in seen:
            seen.add(id(part))
            yield path, part
            parts = list_parts(part).items() if structure_of(type(part)).is_data else ()
            pending += [((*path, step), inner) for step, inner in parts if type(inner) not in SCALAR_CLASSES]


def is_frozen(value: object) -> bool:
    """Whether a value always has the same parts, which may be mutable. True for an object that is no data."""
    kind: Any = type(value)
    if (structure := structure_of(kind)).is_proxy or issubclass(kind, MUTABLE_COLLECTIONS):
        return False
    if not structure.is_data:
        return True
    if dataclasses.is_dataclass(kind):  # an undecorated subclass accepts new attributes
        return "__dataclass_params__" in vars(kind) and vars(kind)["__dataclass_params__"].frozen is True
    return bool(kind.model_config.get("frozen")) if is_model(kind) else not (kind.__dictoffset__ or structure.slots)
