"""Turns dataclasses and their fields into what JSON can hold. `converters` does the reverse."""

import dataclasses
from collections.abc import Mapping, Set
from enum import Enum
from functools import lru_cache
from operator import attrgetter
from typing import Any
lazy from collections.abc import Callable

from tenure._services.models.converters import SCALARS
from tenure._services.models.text_types import TEXT_CLASSES, as_text_form

PLAIN_CLASSES = frozenset(SCALARS)


def as_plain_data(value: Any) -> Any:
    """Replace the dataclasses, enums, dates and collections in `value` with what JSON can hold."""
    return value if type(value) in PLAIN_CLASSES else flattener_of(value.__class__)(value)


@lru_cache(maxsize=1024)
def flattener_of(kind: type) -> Callable[[Any], Any]:
    """Return `as_plain_data` for the instances of one class. Cached, since inspecting a class is the slow part."""
    if issubclass(kind, Enum):
        return attrgetter("value")
    if issubclass(kind, TEXT_CLASSES):
        return as_text_form
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind) if field.init]
        return lambda value: {
            name: item if type(item := getattr(value, name)) in PLAIN_CLASSES else as_plain_data(item) for name in names
        }
    if issubclass(kind, Mapping):
        return lambda value: {as_plain_data(name): as_plain_data(item) for name, item in value.items()}
    if issubclass(kind, Set):
        return lambda value: sorted(map(as_plain_data, value), key=repr)  # so that equal sets are stored alike
    if issubclass(kind, list | tuple):
        return lambda value: [item if type(item) in PLAIN_CLASSES else as_plain_data(item) for item in value]
    return lambda value: value
