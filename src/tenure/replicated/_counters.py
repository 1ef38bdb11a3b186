"""Finds `itertools.count` objects used by a `default_factory`.

Such counters are not saved in snapshots, so they would produce duplicate numbers after a restart.
"""

import contextlib
import functools
import types
from typing import Any
lazy from collections.abc import Iterable, Iterator

from tenure._process.user_code import is_user_module
from tenure.engine._machines.fingerprint import counter_of
from tenure.replicated._fields import fields_of

MAX_DEPTH = 4


class FieldCounter:
    """Holds a field's counter as an attribute, so that it can be tracked like a module global."""

    def __init__(self, field: str, counter: object) -> None:
        self.field = field
        self.counter = counter


def field_counters(classes: Iterable[type], root: type, known: Iterable[object]) -> list[FieldCounter]:
    """Return the counters used by the fields of `classes`, skipping any that are already in `known`."""
    seen, counters = {id(counter_of(value)) for value in known}, []
    for cls in classes:
        fields = None
        with contextlib.suppress(Exception):  # failing to inspect a class must not prevent startup
            fields = fields_of(cls)
        for field in fields or ():
            for counter in find_counters(field.factory, root):
                if id(counter) not in seen:
                    seen.add(id(counter))
                    counters.append(FieldCounter(f"{cls.__qualname__}.{field.name}", counter))
    return counters


def find_counters(value: Any, root: type, depth: int = 0) -> Iterator[object]:
    """Yield the counters that a default factory uses. Never calls the factory, since that would advance a counter."""
    if (counter := counter_of(value)) is not None:
        yield counter
    elif depth < MAX_DEPTH:
        for part in referenced_values(value, root):
            yield from find_counters(part, root, depth + 1)


def referenced_values(value: Any, root: type) -> Iterator[object]:
    if type(value) is functools.partial:
        yield from (value.func, *value.args, *value.keywords.values())
    elif type(value) is types.FunctionType and is_user_module(value.__globals__.get("__name__"), root):
        yield from (*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values())
        yield from (value.__globals__.get(name) for name in value.__code__.co_names)
        for cell in value.__closure__ or ():
            with contextlib.suppress(ValueError):  # an empty cell
                yield cell.cell_contents
