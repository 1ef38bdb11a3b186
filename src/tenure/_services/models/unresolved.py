"""Replaces the names that only a type checker imports with `Any`, and keeps the rest of a hint."""

import operator
from annotationlib import ForwardRef
from typing import Any, Literal, Self, Union, get_args, get_origin


class Placeholder:
    """Stands for an undefined name while the expression around it is evaluated."""

    def __getattr__(self, name: str) -> Self:
        if name.startswith("_"):
            raise AttributeError(name)
        return self

    def __getitem__(self, arguments: object) -> Self:
        return self

    def __or__(self, other: object) -> Any:
        return Union[Any, other]  # noqa: UP007 - `other` may be a placeholder too

    __ror__ = __or__


def without_undefined_names(hint: Any, undefined: list[str]) -> Any:
    """Return `hint` with `Any` in place of each part that cannot be evaluated. `undefined` receives the names."""
    if isinstance(hint, ForwardRef):  # it may be a whole union, such as `Status | Row`
        hint = evaluate(hint, undefined)
    if isinstance(hint, Placeholder | ForwardRef):
        return Any
    origin, arguments = get_origin(hint), get_args(hint)
    replaced = () if origin is Literal else tuple(without_undefined_names(part, undefined) for part in arguments)
    if origin is Union:  # `Any` accepts everything, so it must come last
        replaced = tuple(sorted(replaced, key=lambda member: member is Any))
    if origin is None or all(map(operator.is_, replaced, arguments)):
        return hint
    return origin[replaced[0] if len(replaced) == 1 else replaced]  # `ClassVar` and `Final` refuse a tuple


def evaluate(reference: ForwardRef, undefined: list[str]) -> Any:
    placeholders: dict[str, Any] = {}
    while True:
        try:
            return reference.evaluate(locals=placeholders)
        except NameError as error:
            if error.name is None or error.name in placeholders:
                return Any
            placeholders[error.name] = Placeholder()
            undefined.append(error.name)
        except AttributeError, ImportError, TypeError:  # the first two come from circular and lazy imports
            return Any
