"""Builds the store keys of a cached function, from its name and the values of its arguments. Any thread.

Each argument is turned into its *form*: text that is the same in every process. The key has a hash of these forms.
Stored entries, and invalidations by other releases, rely on the same keys. So no form may ever change.
"""

from __future__ import annotations

import dataclasses
import hashlib
import inspect
import itertools
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import TYPE_CHECKING, Any, Literal
from uuid import UUID

from tenure._api.caching.names import default_names_of, name_of
from tenure._api.caching.outages import warn_once
from tenure._api.commands import key_bytes
from tenure.config import refuse
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = ["HASH_CHARACTERS", "PREFIX", "Keys", "form_of", "hides_state", "is_small_scalar"]

PREFIX = b"tenure:cached:"
MAX_NAME = 500
MAX_SCALAR = 200
MAX_COMBINED = 6  # arguments with enums, for which an invalidation deletes every combination of forms
HASH_CHARACTERS = 32
GENERATED = "__create_fn__."  # begins the qualified name of code that `dataclasses` has written
VARIADIC = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS
SCALARS = frozenset({type(None), bool, int, float, date, UUID})
STABLE = "pass text, numbers, bytes, dates, UUIDs or enums, or collections or dataclasses of these, such as an id"
HIDDEN_STATE = "its {} has attributes that are no fields, and so no part of the key. Make them fields, or pass an id"
OMISSION = "it omits `{}` and passes `{}`. Move the parameters that a decorator supplies to the end, and use keywords"

Mode = Literal["given", "plain", "unique"]


class Ambiguous(Exception):
    """A call's key may also be that of another call. The message has the cause and the remedy."""


def is_small_scalar(value: object) -> bool:
    """Whether an argument is simple enough that the key of its call may be memoized.

    The value must be small, and have the same form as every equal value of its type.
    """
    if type(value) is str or type(value) is bytes:
        return len(value) <= MAX_SCALAR
    return type(value) in SCALARS or isinstance(value, Enum)


def is_anonymous_wrapper(function: Any) -> bool:
    """Whether `function` looks like a wrapper that a decorator has made without `functools.wraps`."""
    takes_anything = function.__code__.co_flags & VARIADIC == VARIADIC
    return takes_anything and "<locals>" in function.__qualname__ and not hasattr(function, "__wrapped__")


def is_required(parameter: inspect.Parameter) -> bool:
    is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
    return parameter.default is parameter.empty and not is_variadic


def hides_state(instance: Any) -> bool:
    """Whether a dataclass instance has attributes outside its fields, which its constructor may have been given.

    A generated `__init__` without an `InitVar` takes only fields, so other attributes are taken to follow from those.
    """
    fields = {field.name for field in dataclasses.fields(instance)}
    code = getattr(init := type(instance).__init__, "__code__", None)
    if code is not None and code.co_qualname.startswith(GENERATED):
        if fields.issuperset(code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount]):
            return False
    elif init is object.__init__:
        return False
    state: Any = object.__getstate__(instance)  # None, the instance's dictionary, or a pair of that and its slots
    return not all(fields.issuperset(part or ()) for part in (state if type(state) is tuple else [state]))


def form_of(value: object, mode: Mode = "given") -> str:
    """Return the form of a value. Raises `TypeError`, with the type's name, for a type that has no stable form.

    In the mode "plain", each member of an enum of `str` or `int` has the form of the plain value that it equals. The
    mode "unique" gives the forms of "given", but raises `Ambiguous` for a form that another value may have too.
    """
    if isinstance(value, Enum) and not (mode == "plain" and isinstance(value, str | int)):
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
    return form_of_object(value, mode)


def form_of_object(value: object, mode: Mode) -> str:
    if isinstance(value, date | time):
        return f"time({value.isoformat()} {getattr(getattr(value, 'tzinfo', None), 'key', '')})"
    if isinstance(value, timedelta):
        return f"timedelta({value.days},{value.seconds},{value.microseconds})"
    if isinstance(value, UUID | Decimal):
        return f"{'UUID' if isinstance(value, UUID) else 'Decimal'}({value})"
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        if mode == "unique" and hides_state(value):
            raise Ambiguous(HIDDEN_STATE.format(type(value).__qualname__))
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        return name_of(type(value)) + form_of(fields, mode)
    return form_of_collection(value, mode)


def form_of_collection(value: object, mode: Mode) -> str:
    modes = itertools.repeat(mode)
    if isinstance(value, list | tuple):
        return f"{name_of(type(value))}({','.join(map(form_of, value, modes))})"
    if isinstance(value, set | frozenset):
        return f"set({','.join(sorted(map(form_of, value, modes)))})"
    if isinstance(value, dict):
        items = (f"{form_of(key, mode)}:{form_of(item, mode)}" for key, item in dict.items(value))
        return f"dict({','.join(sorted(items))})"
    raise TypeError(type(value).__name__)


def key_of(prefix: bytes, forms: Iterable[str]) -> bytes:
    return prefix + hashlib.sha256(",".join(forms).encode()).hexdigest()[:HASH_CHARACTERS].encode()


class Keys:
    """Builds the keys of one function. They include `serializer`, so no process reads a format it does not expect.

    Attributes:
        prefixes: how the function's keys begin. A function of a script has further ones, below which its results are
            if the script is started in another way, or by release 39ca597c. Only invalidations use those.
    """

    def __init__(self, function: Callable[..., object], name: str | None, serializer: str) -> None:
        if name is not None:
            names = [name]
        elif not inspect.isfunction(function) or function.__name__ == "<lambda>":
            raise refuse("name", "is needed for a lambda, a bound method or another callable without its own name")
        elif is_anonymous_wrapper(function):
            raise refuse("name", f"is needed, since all that {function.__qualname__} wraps would share results")
        else:
            names = default_names_of(function)
        if not names[-1] or len(names[-1]) > MAX_NAME:
            raise refuse("name", f"expected text of 1 to {MAX_NAME} characters")
        self.name = names[0]
        self.prefixes = [b"%b%b:%b:" % (PREFIX, key_bytes(alias), serializer.encode()) for alias in dict.fromkeys(names)]
        self._signature = signature = inspect.signature(function)
        # A decorator below may supply arguments that the signature of the wrapped function asks for.
        self._bind = signature.bind_partial if hasattr(function, "__wrapped__") else signature.bind

    def of(self, args: tuple[object, ...], kwargs: dict[str, object]) -> bytes | None:
        """Return the key of a call, or None with a warning if a call with other arguments may have the same key.

        Raises `TypeError` if the arguments do not fit the signature, and `InvalidArgument` if one has no stable form.
        """
        arguments = self._arguments(args, kwargs)
        try:
            if len(arguments) < len(self._signature.parameters):
                self._check_omissions(arguments)
            return key_of(self.prefixes[0], [self._form(name, value, "unique") for name, value in arguments.items()])
        except Ambiguous as doubt:
            warn_once("a call of %s is not cached, since it could get the result of another: %s", self.name, str(doubt))
            return None

    def _check_omissions(self, arguments: dict[str, object]) -> None:
        """A key has values without their names. Their number tells which they are only if the last ones are omitted."""
        required = [name for name, parameter in self._signature.parameters.items() if is_required(parameter)]
        for earlier, later in itertools.pairwise(required):
            if earlier not in arguments and later in arguments:
                raise Ambiguous(OMISSION.format(earlier, later))

    def to_invalidate(self, args: tuple[object, ...], kwargs: dict[str, object]) -> list[bytes]:
        """Return the key of a call, followed by the keys of equal calls that are known. Raises as `of` does."""
        arguments = self._arguments(args, kwargs).items()
        pairs = [(self._form(name, value, "given"), self._form(name, value, "plain")) for name, value in arguments]
        calls: Iterable[tuple[str, ...]] = zip(*pairs, strict=True)
        if sum(given != plain for given, plain in pairs) <= MAX_COMBINED:
            calls = itertools.product(*map(dict.fromkeys, pairs))
        return [key_of(prefix, forms) for forms in calls for prefix in self.prefixes]

    def _arguments(self, args: tuple[object, ...], kwargs: dict[str, object]) -> dict[str, object]:
        bound = self._bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments

    def _form(self, name: str, value: object, mode: Mode) -> str:
        try:
            return form_of(value, mode)
        except (TypeError, RecursionError) as error:
            if value is self._signature.parameters[name].default:  # such as a sentinel
                return "default"
            kind = error if isinstance(error, TypeError) else "value that contains itself"
            message = f"{name}: a {kind} has no form that is the same in every process: {STABLE}"
            raise InvalidArgument(message, field=name) from None
