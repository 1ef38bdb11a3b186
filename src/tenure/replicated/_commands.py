"""Which methods are commands, and which calls they accept.

Members of different versions compare parameters, so those are described by plain tuples.
"""

from __future__ import annotations

import inspect
import sys
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from tenure.config import refuse

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = ["Parameters", "command", "commands_of", "mismatch", "name_in"]

Method = TypeVar("Method", bound="Callable[..., Any]")
Parameters: TypeAlias = tuple[tuple[str, str, bool], ...]  # for each: its name, its kind, whether it has a default

MARK = "_tenure_command"


def command(method: Method) -> Method:
    """Mark a method as a command, which `Replicated.call` runs on every member. The method itself stays as it is.

    A command must be deterministic: no clocks, random numbers, network or order of sets. To reject a call, raise
    `tenure.errors.Refused` or a subclass before changing anything. Any other exception is rolled back.

    Args:
        method: an ordinary method. Its name identifies it in the log.

    Raises:
        InvalidArgument: it is a coroutine, a generator, a static method or a class method.
    """
    runs_later = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if not inspect.isfunction(method) or any(test(inspect.unwrap(method)) for test in runs_later):
        raise refuse("method", f"{method!r} is not an ordinary method: a command takes self, and cannot yield or await")
    setattr(method, MARK, True)
    return method


def commands_of(cls: type) -> dict[str, Parameters]:
    """Return the commands of a class, by name. A method that overrides a command is one, too."""
    names = {
        name
        for base in cls.__mro__
        for name, value in vars(base).items()
        if inspect.isfunction(value) and hasattr(value, MARK) and inspect.isfunction(getattr(cls, name))
    }
    return {name: parameters_of(getattr(cls, name)) for name in sorted(names)}


def parameters_of(method: Callable[..., Any]) -> Parameters:
    if sys.version_info >= (3, 14):  # it would evaluate annotations, whose names may exist only for type checkers
        from annotationlib import Format

        found = inspect.signature(method, annotation_format=Format.STRING).parameters.values()
    else:
        found = inspect.signature(method).parameters.values()
    return tuple((one.name, one.kind.name, one.default is not one.empty) for one in found)


def name_in(cls: type, method: object) -> str | None:
    """Return the name under which a class or one of its bases defines `method`."""
    return next((name for base in cls.__mro__ for name, value in vars(base).items() if value is method), None)


def mismatch(parameters: Parameters, positional: int, keywords: Iterable[str]) -> str | None:
    """Say why a command does not accept so many positional arguments and these keywords; None if it does."""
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
