"""The limits that a pydantic field declares, such as `le=100`, as JSON data that the admin page can check.

Bounds and lengths of plain values are checked here. Other limits need pydantic's own validator, and stay unchecked in
a process that lacks it. A notice is untrusted, so its pattern must never reach `re`, which can take exponential time.
"""

import json
import operator
from itertools import takewhile
from typing import Any
lazy from collections.abc import Mapping

BOUNDS = {"le": "at most", "ge": "at least", "lt": "less than", "gt": "more than"}
LENGTHS = {"min_length": (operator.ge, "at least"), "max_length": (operator.le, "at most")}
OTHER_LIMITS = ("multiple_of", "max_digits", "decimal_places", "allow_inf_nan", "pattern", "strip_whitespace")
LIMIT_NAMES = (*BOUNDS, *LENGTHS, *OTHER_LIMITS)


def limits_in(annotations: tuple[Any, ...]) -> dict[str, Any]:
    """Return the limits among the arguments of `Annotated`. Those after a validator apply only to its result."""
    from pydantic_core import to_jsonable_python

    parts = [part for annotation in annotations for part in getattr(annotation, "metadata", [annotation])]
    return {
        name: to_jsonable_python(limit, serialize_unknown=True)
        for part in takewhile(lambda part: type(part).__name__ != "AfterValidator", parts)
        for name in LIMIT_NAMES
        if (limit := getattr(part, name, None)) is not None and (name != "pattern" or isinstance(limit, str))
    }


def check_limits(type_name: object, limits: Mapping[str, Any], value: Any) -> Any:
    """Return `value`, which has the right type, or raise `ValueError`. `type_name` is that of a scalar's shape."""
    measured = value.strip() if isinstance(value, str) and limits.get("strip_whitespace") else value
    for name, limit in limits.items():
        if type(limit) not in (int, float):
            continue
        if name in BOUNDS and type_name in ("int", "float") and not getattr(operator, name)(value, limit):
            raise ValueError(f"expected {BOUNDS[name]} {limit}")
        is_sized = type_name == "str" or isinstance(value, list | dict)
        if name in LENGTHS and is_sized and not LENGTHS[name][0](len(measured), limit):
            raise ValueError(f"expected a length of {LENGTHS[name][1]} {limit}")
    if isinstance(type_name, str):
        check_with_pydantic(type_name, value, {name: limits[name] for name in LIMIT_NAMES if name in limits})
    return value


def check_with_pydantic(type_name: str, value: Any, limits: Mapping[str, Any] = frozendict()) -> Any:
    """Check a value with pydantic's validator for a type of its core schema, if that is installed in this process."""
    try:
        from pydantic_core import SchemaError, SchemaValidator, ValidationError
    except ImportError:
        return value
    try:
        SchemaValidator({"type": type_name, **limits}).validate_json(json.dumps(value))
    except SchemaError:  # for example, the pattern needs `re`
        pass
    except ValidationError as error:
        raise ValueError(error.errors()[0]["msg"]) from None
    return value
