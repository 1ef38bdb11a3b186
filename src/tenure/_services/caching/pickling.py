"""Pickles a cached result so that it keeps its meaning when a deployment changes the result's classes.

`pickle` stores an enum member by its value, and the fields of a named tuple or a frozen dataclass with slots by
position. Here, a member is stored by name. A pickle with positional fields checks their names once for each class, and
fails to load if they have changed, so that the result is computed again.
"""

import copyreg
import functools
import io
import operator
import pickle
from enum import Enum, Flag
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Iterable

from tenure._services.models.hints import is_named_tuple

PROTOCOL = 5


class CallOnLoad(NamedTuple):
    """Is unpickled as the result of a call."""

    function: Callable[..., object]
    arguments: tuple[object, ...]

    def __reduce__(self) -> tuple[Any, ...]:
        return tuple(self)


class ResultPickler(pickle.Pickler):
    """Needs no check for the `declared` types, since the result's signature covers their fields."""

    def __init__(self, file: io.BytesIO, declared: Iterable[object]) -> None:
        super().__init__(file, PROTOCOL)
        self._checked = set(map(id, declared))

    def reducer_override(self, value: Any) -> Any:
        if (kind := type(value)) in copyreg.dispatch_table:
            return NotImplemented
        if issubclass(kind, Enum):
            return reduce_member(value) if kind.__reduce_ex__ is Enum.__reduce_ex__ else NotImplemented
        if id(kind) in self._checked:
            return NotImplemented
        self._checked.add(id(kind))
        if (attribute := positional_fields_attribute(kind)) is None:
            return NotImplemented
        # Inside these arguments, `value` is pickled as usual, since its class now counts as checked.
        current_fields = CallOnLoad(tuple, (CallOnLoad(getattr, (kind, attribute)),))
        return operator.getitem, ({tuple(getattr(kind, attribute)): value}, current_fields)


def reduce_member(member: Enum) -> Any:
    kind = type(member)
    if (name := member._name_) in kind.__members__:
        if "." not in name and getattr(kind, name, None) is member:
            return f"{kind.__qualname__}.{name}"  # as a global, which is the fastest to load
        return operator.getitem, (kind, name)
    if isinstance(member, Flag) and (flags := tuple(member)) and functools.reduce(operator.or_, flags) == member:
        return functools.reduce, (operator.or_, flags)
    return NotImplemented


def positional_fields_attribute(kind: Any) -> str | None:
    """Return the class attribute that lists the fields, if `pickle` stores them by position."""
    if kind.__reduce__ is not object.__reduce__ or kind.__reduce_ex__ is not object.__reduce_ex__:
        return None
    if is_named_tuple(kind):
        return "_fields" if type(kind._fields) is tuple else None
    return "__dataclass_fields__" if getattr(kind.__getstate__, "__module__", None) == "dataclasses" else None


def pickle_result(result: object, declared: Iterable[object]) -> bytes:
    """Return a pickle that `pickle.loads` can read. `declared` has the types in the function's return annotation."""
    ResultPickler(file := io.BytesIO(), declared).dump(result)
    return file.getvalue()
