"""Builds the store keys of a cached function, from its name and the values of its arguments. Any thread.

Each argument is turned into its *form*: text that is the same in every process. The key has a hash of these forms.
Stored entries, and invalidations by other releases, rely on the same keys. So no form may ever change.
"""

from __future__ import annotations

import dataclasses
import hashlib
import inspect
import itertools
import sys
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import TYPE_CHECKING, Any
from uuid import UUID

from tenure._api.commands import key_bytes
from tenure.config import refuse
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = ["HASH_CHARACTERS", "PREFIX", "Keys", "form_of", "is_small_scalar"]

PREFIX = b"tenure:cached:"
MAX_NAME = 500
MAX_SCALAR = 200
MAX_COMBINED = 6  # arguments with enums, for which an invalidation deletes every combination of forms
HASH_CHARACTERS = 32
MAIN = ("__main__", "__mp_main__")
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


def default_name_of(function: Any) -> str:
    """Like `name_of`, but the main module has the name under which it would be imported, unless it has no file."""
    if function.__module__ not in MAIN:
        return name_of(function)
    variables = getattr(inspect.unwrap(function), "__globals__", {})
    if variables.get("__name__") not in MAIN:
        variables = getattr(sys.modules.get(function.__module__), "__dict__", {})
    module = getattr(variables.get("__spec__"), "name", "__main__")
    if module in MAIN:
        file = PurePath(variables.get("__file__") or "<stdin>")
        if file.name == "<stdin>":
            return name_of(function)
        module = f"{file.parent.name}.__main__" if file.stem == "__main__" else file.stem
    return f"{module}.{function.__qualname__}".encode(errors="backslashreplace").decode()


def is_anonymous_wrapper(function: Any) -> bool:
    """Whether `function` looks like a wrapper that a decorator has made without `functools.wraps`."""
    takes_anything = function.__code__.co_flags & VARIADIC == VARIADIC
    return takes_anything and "<locals>" in function.__qualname__ and not hasattr(function, "__wrapped__")


def form_of(value: object, plain: bool = False) -> str:
    """Return the form of a value. Raises `TypeError`, with the type's name, for a type that has no stable form.

    With `plain`, each member of an enum of `str` or `int` has the form of the plain value that it equals.
    """
    if isinstance(value, Enum) and not (plain and isinstance(value, str | int)):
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
    return form_of_object(value, plain)


def form_of_object(value: object, plain: bool) -> str:
    if isinstance(value, date | time):
        return f"time({value.isoformat()} {getattr(getattr(value, 'tzinfo', None), 'key', '')})"
    if isinstance(value, timedelta):
        return f"timedelta({value.days},{value.seconds},{value.microseconds})"
    if isinstance(value, UUID | Decimal):
        return f"{'UUID' if isinstance(value, UUID) else 'Decimal'}({value})"
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        fields = {one.name: getattr(value, one.name) for one in dataclasses.fields(value)}
        return name_of(type(value)) + form_of(fields, plain)
    return form_of_collection(value, plain)


def form_of_collection(value: object, plain: bool) -> str:
    flags = itertools.repeat(plain)
    if isinstance(value, list | tuple):
        return f"{name_of(type(value))}({','.join(map(form_of, value, flags))})"
    if isinstance(value, set | frozenset):
        return f"set({','.join(sorted(map(form_of, value, flags)))})"
    if isinstance(value, dict):
        items = (f"{form_of(key, plain)}:{form_of(item, plain)}" for key, item in dict.items(value))
        return f"dict({','.join(sorted(items))})"
    raise TypeError(type(value).__name__)


def key_of(prefix: bytes, forms: Iterable[str]) -> bytes:
    return prefix + hashlib.sha256(",".join(forms).encode()).hexdigest()[:HASH_CHARACTERS].encode()


class Keys:
    """Builds the keys of one function. They include `serializer`, so no process reads a format it does not expect.

    Attributes:
        prefixes: how the function's keys begin. A function of the main module has a second one, below which release
            39ca597c stores its results. Only invalidations use that one.
    """

    def __init__(self, function: Callable[..., object], name: str | None, serializer: str) -> None:
        former = name
        if name is None:
            if not inspect.isfunction(function) or function.__name__ == "<lambda>":
                raise refuse("name", "is needed for a lambda, a bound method or another callable without its own name")
            if is_anonymous_wrapper(function):
                raise refuse("name", f"is needed, since all that {function.__qualname__} wraps would share results")
            name, former = default_name_of(function), name_of(function)
        if not former or len(former) > MAX_NAME:
            raise refuse("name", f"expected text of 1 to {MAX_NAME} characters")
        self.name = name
        names = dict.fromkeys((name, former))
        self.prefixes = [b"%b%b:%b:" % (PREFIX, key_bytes(one), serializer.encode()) for one in names]
        self._signature = signature = inspect.signature(function)
        # A decorator below may supply arguments that the signature of the wrapped function asks for.
        self._bind = signature.bind_partial if hasattr(function, "__wrapped__") else signature.bind

    def of(self, args: tuple[object, ...], kwargs: dict[str, object]) -> bytes:
        """Return the key of a call.

        Raises `TypeError` if the arguments do not fit the signature, and `InvalidArgument` if one has no stable form.
        """
        return key_of(self.prefixes[0], [self._form(name, value) for name, value in self._arguments(args, kwargs)])

    def to_invalidate(self, args: tuple[object, ...], kwargs: dict[str, object]) -> list[bytes]:
        """Return the key of a call, followed by the keys of equal calls that are known. Raises as `of` does."""
        arguments = self._arguments(args, kwargs)
        pairs = [(self._form(name, value), self._form(name, value, plain=True)) for name, value in arguments]
        calls: Iterable[tuple[str, ...]] = zip(*pairs, strict=True)
        if sum(given != plain for given, plain in pairs) <= MAX_COMBINED:
            calls = itertools.product(*map(dict.fromkeys, pairs))
        return [key_of(prefix, forms) for forms in calls for prefix in self.prefixes]

    def _arguments(self, args: tuple[object, ...], kwargs: dict[str, object]) -> Iterable[tuple[str, object]]:
        bound = self._bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments.items()

    def _form(self, name: str, value: object, *, plain: bool = False) -> str:
        try:
            return form_of(value, plain)
        except (TypeError, RecursionError) as error:
            if value is self._signature.parameters[name].default:  # such as a sentinel
                return "default"
            kind = error if isinstance(error, TypeError) else "value that contains itself"
            message = f"{name}: a {kind} has no form that is the same in every process: {STABLE}"
            raise InvalidArgument(message, field=name) from None
