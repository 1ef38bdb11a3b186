"""Builds the store keys of a cached function, from its name and the values of its arguments. Any thread.

Each argument is turned into its *form*: text that is the same in every process. The key has a hash of these forms.
Stored entries, and invalidations by other releases, rely on the same keys. So no form may ever change.
"""

from __future__ import annotations

import dataclasses
import hashlib
import inspect
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import TYPE_CHECKING, Any
from uuid import UUID

from tenure._api.commands import key_bytes
from tenure.config import refuse
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["PREFIX", "Keys", "is_small_scalar"]

PREFIX = b"tenure:cached:"
MAX_NAME = 500
MAX_SCALAR = 200
VARIADIC = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS
SCALARS = frozenset({type(None), bool, int, float, date, UUID})
STABLE = "pass text, numbers, bytes, dates, UUIDs or enums, or collections or dataclasses of these, such as an id"


def is_small_scalar(value: object) -> bool:
    """Whether an argument is simple enough that the key of its call may be memoized.

    The value must be small, and have the same form as every equal value of its type.
    """
    if type(value) is str or type(value) is bytes:
        return len(value) <= MAX_SCALAR
    return type(value) in SCALARS or isinstance(value, Enum)


def name_of(thing: Any) -> str:
    """Return the module and qualified name of a function or class.

    A child of `multiprocessing` imports the main module as `__mp_main__`, which is mapped back to `__main__`.
    """
    return f"{'__main__' if thing.__module__ == '__mp_main__' else thing.__module__}.{thing.__qualname__}"


def is_anonymous_wrapper(function: Any) -> bool:
    """Whether `function` looks like a wrapper that a decorator has made without `functools.wraps`."""
    takes_anything = function.__code__.co_flags & VARIADIC == VARIADIC
    return takes_anything and "<locals>" in function.__qualname__ and not hasattr(function, "__wrapped__")


def form_of(value: object) -> str:
    """Return the form of a value. Raises `TypeError`, with the type's name, for a type that has no stable form."""
    if isinstance(value, Enum):
        return f"{name_of(type(value))}.{value.name or form_of(value.value)}"
    if value is None or isinstance(value, bool):
        return str(value)
    if isinstance(value, str):
        return ascii(str.__str__(value))
    if isinstance(value, int):
        return hex(value)
    if isinstance(value, float):
        return float.__repr__(value + 0.0)  # -0.0 equals 0.0
    if isinstance(value, bytes):
        return bytes.__repr__(value)
    return form_of_object(value)


def form_of_object(value: object) -> str:
    if isinstance(value, date | time):
        return f"time({value.isoformat()} {getattr(getattr(value, 'tzinfo', None), 'key', '')})"
    if isinstance(value, timedelta):
        return f"timedelta({value.days},{value.seconds},{value.microseconds})"
    if isinstance(value, UUID | Decimal):
        return f"{'UUID' if isinstance(value, UUID) else 'Decimal'}({value})"
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return name_of(type(value)) + form_of({one.name: getattr(value, one.name) for one in dataclasses.fields(value)})
    return form_of_collection(value)


def form_of_collection(value: object) -> str:
    if isinstance(value, list | tuple):
        return f"{name_of(type(value))}({','.join(map(form_of, value))})"
    if isinstance(value, set | frozenset):
        return f"set({','.join(sorted(map(form_of, value)))})"
    if isinstance(value, dict):
        return f"dict({','.join(sorted(f'{form_of(key)}:{form_of(item)}' for key, item in dict.items(value)))})"
    raise TypeError(type(value).__name__)


class Keys:
    """Builds the keys of one function. They include `serializer`, so no process reads a format it does not expect."""

    def __init__(self, function: Callable[..., object], name: str | None, serializer: str) -> None:
        if name is None:
            if not inspect.isfunction(function) or function.__name__ == "<lambda>":
                raise refuse("name", "is needed for a lambda, a bound method or another callable without its own name")
            if is_anonymous_wrapper(function):
                raise refuse("name", f"is needed, since all that {function.__qualname__} wraps would share results")
            name = name_of(function)
        if not 0 < len(name) <= MAX_NAME:
            raise refuse("name", f"expected text of 1 to {MAX_NAME} characters")
        self.name = name
        self._prefix = b"%b%b:%b:" % (PREFIX, key_bytes(name), serializer.encode())
        self._signature = inspect.signature(function)

    def of(self, args: tuple[object, ...], kwargs: dict[str, object]) -> bytes:
        """Return the key of a call.

        Raises `TypeError` if the arguments do not fit the signature, and `InvalidArgument` if one has no stable form.
        """
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        text = ",".join(self._form(name, value) for name, value in bound.arguments.items())
        return self._prefix + hashlib.sha256(text.encode()).hexdigest()[:32].encode()

    def _form(self, name: str, value: object) -> str:
        try:
            return form_of(value)
        except (TypeError, RecursionError) as error:
            if value is self._signature.parameters[name].default:  # such as a sentinel
                return "default"
            kind = error if isinstance(error, TypeError) else "value that contains itself"
            message = f"{name}: a {kind} has no form that is the same in every process: {STABLE}"
            raise InvalidArgument(message, field=name) from None
