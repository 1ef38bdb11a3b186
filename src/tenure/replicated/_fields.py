"""Converts a stored dataclass whose fields differ from those that its class has now.

pickle stores a frozen dataclass with slots as a list of values, and it fills in no defaults. So the *layout* of each
dataclass is stored beside a pickle: its form, and the names of its fields. A class that pickles itself is left alone.
"""

from __future__ import annotations

import dataclasses
import functools
import pickle
import types
from collections.abc import Collection
from typing import TYPE_CHECKING, Any, TypeAlias

from tenure._process.fork_gate import get_logger

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = ["ClassName", "Conversion", "Layout", "layout_of", "layouts_of", "name_of"]

logger = get_logger("tenure.replicated")

ClassName: TypeAlias = tuple[str, str]  # the module, and the qualified name
Layout: TypeAlias = tuple[str, ...]  # the form, then the names

IN_DICT, IN_SLOTS, AS_LIST = "dict", "slots", "list"
PICKLING_METHODS = ("__reduce_ex__", "__reduce__", "__getstate__", "__setstate__")


def name_of(cls: type) -> ClassName:
    """Return the name by which pickle finds a class."""
    return cls.__module__, cls.__qualname__


@functools.lru_cache(maxsize=1024)
def layout_of(cls: type) -> Layout | None:
    """None unless it is a dataclass that is pickled in the usual way."""
    if not dataclasses.is_dataclass(cls):
        return None
    own = [
        method for name in PICKLING_METHODS if (method := getattr(cls, name, None)) is not getattr(object, name, None)
    ]
    if any(getattr(method, "__module__", None) != "dataclasses" for method in own):
        return None
    form = AS_LIST if own else IN_SLOTS if any(vars(base).get("__slots__") for base in cls.__mro__) else IN_DICT
    return form, *(field.name for field in dataclasses.fields(cls))


def layouts_of(classes: Iterable[type]) -> dict[ClassName, Layout]:
    """Return the layouts of the dataclasses among `classes`."""
    return {name_of(cls): layout for cls in classes if (layout := layout_of(cls)) is not None}


class Conversion:
    """Sets the state of objects that were stored with another layout."""

    def __init__(self, cls: type, stored: Layout) -> None:
        self._cls = cls
        self._stored_form, *self.stored_names = stored
        fields = dataclasses.fields(cls)
        self._new = [field for field in fields if field.name not in self.stored_names]
        self._defaults: dict[str, Callable[[], object]] = {}
        self._slots = {
            name for base in cls.__mro__ for name, one in vars(base).items() if type(one) is types.MemberDescriptorType
        }
        # Without a `__dict__`, an object cannot keep the value of a field that its class lacks.
        names = {field.name for field in fields}
        self._dropped = [name for name in self.stored_names if name not in names and not cls.__dictoffset__]

    def set_state(self, instance: object, state: Any) -> None:
        """Raises `UnpicklingError` if a field can get no value."""
        if self._stored_form == AS_LIST:
            values = dict(zip(self.stored_names, state, strict=True))
        else:
            values = {**(state[0] or {}), **state[1]} if isinstance(state, tuple) else dict(state)
        if self._dropped:
            self._drop(values)
        for field in self._new:
            if field.name not in values:
                values[field.name] = (self._defaults.get(field.name) or self._default_of(field))()
        for name, value in values.items():
            if name in self._slots or not self._cls.__dictoffset__:
                object.__setattr__(instance, name, value)
            else:  # as pickle does, since a property may have taken the name
                vars(instance)[name] = value

    def _drop(self, values: dict[str, object]) -> None:
        if self._new:
            raise self._error(self._new[0], f"it may be {self._dropped[0]} under another name")
        warn_of_dropped(self._cls, tuple(self._dropped))
        for name in self._dropped:
            values.pop(name, None)

    def _default_of(self, field: dataclasses.Field[Any]) -> Callable[[], object]:
        """Every member must fill in the same value."""
        make = field.default_factory
        if make is dataclasses.MISSING:
            if field.default is dataclasses.MISSING:
                raise self._error(field, "it has no default")
            make = lambda: field.default  # noqa: E731
        elif not isinstance(sample := make(), Collection) or len(sample) != 0:
            raise self._error(field, "its default_factory makes no empty container")
        self._defaults[field.name] = make
        return make

    def _error(self, field: dataclasses.Field[Any], why: str) -> pickle.UnpicklingError:
        return pickle.UnpicklingError(
            f"stored objects lack the field {self._cls.__qualname__}.{field.name}, and {why}: only add fields, with a "
            "constant or an empty container as their default, or give the class a method __setstate__"
        )


@functools.lru_cache(maxsize=1024)
def warn_of_dropped(cls: type, names: tuple[str, ...]) -> None:
    logger.warning("%s has no field %s here, so the stored values are dropped", cls.__qualname__, ", ".join(names))
