"""Finds the values in a call's arguments that another member would drop, because its class lacks their field.

Each member announces the fields of its classes. Even a class that keeps unknown attributes drops them when a command
rebuilds the object. A field that only has its default loses nothing, since a member sets the default once its code has
the field. A named tuple is the exception: it is pickled with all its values, so an older member cannot load it at all.
"""

import contextlib
import copyreg
import io
import pickle
from dataclasses import MISSING
from typing import Any
lazy from collections.abc import Iterable, Mapping

from tenure._process.user_code import is_user_module
from tenure.replicated._appendix import PICKLE_PROTOCOL
from tenure.replicated._constants import namespaces_of
from tenure.replicated._conversion import default_of
from tenure.replicated._fields import Field, fields_of, layout_of, name_of
from tenure.replicated._pickling import Reducers, reduce_as_usual
lazy from tenure.replicated._fields import ClassName

type FieldNames = dict[ClassName, tuple[str, ...]]


def field_names(cls: type) -> tuple[str, ...] | None:
    """Return the fields of a dataclass, attrs class, pydantic model or named tuple, or None for any other class."""
    if (layout := layout_of(cls)) is not None:
        return layout[1:]
    return getattr(cls, "_fields", None) if issubclass(cls, tuple) else None


def declared_fields(classes: Iterable[type], root: type) -> FieldNames:
    """Return the field names of `classes`, and of the other classes in their modules."""
    found: FieldNames = {}
    classes = list(classes)
    nearby = (value for *_, variables in namespaces_of(classes, root) for value in variables.values())
    for cls in (*classes, *(value for value in nearby if issubclass(type(value), type))):
        if is_user_module(cls.__module__, root) and (names := field_names(cls)) is not None:
            found[name_of(cls)] = names
    return found


def has_default_value(instance: object, field: Field) -> bool:
    if not hasattr(instance, field.name):
        return True
    with contextlib.suppress(Exception):  # the comparison of an array has no truth value
        if (make := default_of(field)[0]) is not None:
            value, default = getattr(instance, field.name), make()
            return type(value) is type(default) and bool(value == default)
    return False


def dropped_values(
    arguments: object, classes: Iterable[type], by_member: Mapping[int, FieldNames]
) -> dict[str, set[int]]:
    """Map each "Class.field" whose value in `arguments` would be dropped to the members that would drop it."""
    lacking: dict[type, list[tuple[Field, int]]] = {}
    for cls in classes:
        for member, known in by_member.items():
            if (names := known.get(name_of(cls))) is not None and field_names(cls) != names:
                fields = fields_of(cls) or [Field(name, MISSING, MISSING) for name in field_names(cls) or ()]
                lacking.setdefault(cls, []).extend((field, member) for field in fields if field.name not in names)
    dropped: dict[str, set[int]] = {}

    def visit(instance: object) -> Any:
        for field, member in lacking[cls := type(instance)]:
            if not has_default_value(instance, field):
                dropped.setdefault(f"{cls.__qualname__}.{field.name}", set()).add(member)
        return copyreg.dispatch_table.get(cls, reduce_as_usual)(instance)

    if lacking:  # pickling finds exactly the objects that the call would send
        pickler = pickle.Pickler(io.BytesIO(), PICKLE_PROTOCOL)
        pickler.dispatch_table = Reducers(dict.fromkeys(lacking, visit))
        pickler.dump(arguments)
    return dropped
