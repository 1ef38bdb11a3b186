"""Pickles a cached result so that it keeps its meaning when a deployment changes the result's classes.

`pickle` stores an enum member by its value and a named tuple by position. Here, both are stored by name.
"""

import copyreg
import functools
import io
import operator
import pickle
from enum import Enum, Flag
from typing import Any

PROTOCOL = 5


class ResultPickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if issubclass(kind, Enum) and kind.__reduce_ex__ is Enum.__reduce_ex__:
            if (name := value._name_) in kind.__members__:
                if "." not in name and getattr(kind, name, None) is value:
                    return f"{kind.__qualname__}.{name}"  # as a global, which is the fastest to load
                return operator.getitem, (kind, name)
            if isinstance(value, Flag) and (flags := tuple(value)) and functools.reduce(operator.or_, flags) == value:
                return functools.reduce, (operator.or_, flags)
        elif issubclass(kind, tuple) and is_plain_named_tuple(kind):
            fields = dict(zip(kind._fields, value, strict=True))  # type: ignore[attr-defined]
            return copyreg.__newobj_ex__, (kind, (), fields), getattr(value, "__dict__", None) or None  # type: ignore[attr-defined]
        return NotImplemented


def is_plain_named_tuple(kind: type) -> bool:
    """Whether a class is a named tuple that has kept the generated constructor and way of pickling."""
    for base in kind.__mro__:
        if "_fields" in vars(base):
            return not vars(base).keys() & {"__reduce__", "__reduce_ex__"} and "_make" in vars(base)
        if vars(base).keys() & {"__new__", "__reduce__", "__reduce_ex__", "__getnewargs__", "__getstate__"}:
            return False
    return False


def pickle_result(result: object) -> bytes:
    """Return a pickle that `pickle.loads` can read."""
    ResultPickler(file := io.BytesIO(), PROTOCOL).dump(result)
    return file.getvalue()
