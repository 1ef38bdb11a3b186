"""Marks methods as commands, and checks calls against their signatures.

Signatures are represented as plain tuples, because they are exchanged between members that may run different versions.
"""

from __future__ import annotations

import inspect
from typing import Any, TypeVar, overload
lazy from collections.abc import Callable, Iterable

from tenure._process.signatures import unevaluated_signature
from tenure.config import refuse

Method = TypeVar("Method", bound="Callable[..., Any]")
type Parameters = tuple[tuple[str, str, bool], ...]  # each is (name, kind, has default)

type Declared = tuple[type[Exception], ...]

MARK = "_tenure_command"  # the attribute that holds a command's declared exceptions
NEVER_DECLARED = (MemoryError, RecursionError)  # a member with more memory or stack might not raise these


# Do not edit `command`, not even its docstring: stored fingerprints can include its code. See `PINNED_MODULES`.
@overload
def command(method: Method, *, raises: type[Exception] | Declared = ()) -> Method: ...
@overload
def command(*, raises: type[Exception] | Declared = ()) -> Callable[[Method], Method]: ...
def command(
    method: Method | None = None, *, raises: type[Exception] | Declared = ()
) -> Method | Callable[[Method], Method]:
    """Mark a method as a command, which `Replicated.call` runs on every member. The method itself stays as it is.

    A command must be deterministic: no clocks, random numbers, network or order of sets. To reject a call, raise
    `tenure.errors.Refused` or a declared exception before changing anything. Any other exception is rolled back.

    Args:
        method: an ordinary method. Its name identifies it in the log.
        raises: the exceptions that are the call's answer, with their subclasses. The caller gets them, and nothing is
            undone. `MemoryError` and `RecursionError` are always rolled back.

    Raises:
        InvalidArgument: it is a coroutine, a generator, a static method or a class method, or `raises` has something
            other than subclasses of `Exception`.
    """
    declared: tuple[Any, ...] = raises if isinstance(raises, tuple) else (raises,)
    for one in declared:
        if not isinstance(one, type) or not issubclass(one, Exception):
            raise refuse("raises", f"{one!r} is not a subclass of Exception: write raises=(KeyError, ValueError)")
        if issubclass(one, NEVER_DECLARED):
            raise refuse("raises", f"{one.__name__} depends on the member, so it is always rolled back: leave it out")

    def mark(method: Method) -> Method:
        runs_later = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
        if not inspect.isfunction(method) or any(test(inspect.unwrap(method)) for test in runs_later):
            why = "a command takes self, and cannot yield or await"
            raise refuse("method", f"{method!r} is not an ordinary method: {why}")
        setattr(method, MARK, declared)
        return method

    return mark if method is None else mark(method)


def declared_by(cls: type, name: str) -> Declared:
    """Return the exceptions that a command declares. An override without `@command` inherits the declaration."""
    return next((getattr(vars(base)[name], MARK) for base in cls.__mro__ if hasattr(vars(base).get(name), MARK)), ())


def commands_of(cls: type) -> dict[str, Parameters]:
    """Return a class's commands by name. A method that overrides a command is also a command."""
    names = {
        name
        for base in cls.__mro__
        for name, value in vars(base).items()
        if inspect.isfunction(value) and hasattr(value, MARK) and inspect.isfunction(getattr(cls, name))
    }
    return {name: parameters_of(getattr(cls, name)) for name in sorted(names)}


def parameters_of(method: Callable[..., Any]) -> Parameters:
    parameters = unevaluated_signature(method).parameters.values()
    return tuple((param.name, param.kind.name, param.default is not param.empty) for param in parameters)


def name_in(cls: type, method: object) -> str | None:
    """Return the name under which a class or one of its bases defines `method`."""
    return next((name for base in cls.__mro__ for name, value in vars(base).items() if value is method), None)


def mismatch(parameters: Parameters, positional: int, keywords: Iterable[str]) -> str | None:
    """Explain why a call's arguments do not match `parameters`. Returns None if they match."""
    parameter = inspect.Parameter
    signature = inspect.Signature(
        [
            parameter(name, getattr(parameter, kind), default=None if has_default else parameter.empty)
            for name, kind, has_default in parameters
        ]
    )
    try:
        signature.bind(*range(1 + positional), **dict.fromkeys(keywords))
    except TypeError as error:
        return str(error)
    return None
