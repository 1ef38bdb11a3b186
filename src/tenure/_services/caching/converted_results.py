"""Stores a cached result of the types that only records support, such as `Decimal`, dates and dataclasses.

The conversion is that of records, so a hint with a pydantic model is left to pydantic.
"""

import dataclasses
from collections.abc import Mapping
from datetime import datetime, time
from typing import Any

from tenure._api.json_values import encode_json, from_json
from tenure._services.settings.hints import is_pydantic, pydantic_fields_of, types_in
from tenure._services.settings.models import build_converter
from tenure._services.settings.plain_data import as_plain_data


class ResultConverter:
    """Converts results of the type `hint`. Raises `InvalidArgument` if no record could have a field of that type."""

    def __init__(self, hint: Any) -> None:
        self._adapter: Any = None
        if any(map(is_pydantic, types_in(hint))):
            from pydantic import TypeAdapter

            self._adapter = TypeAdapter(hint)
        else:
            self._convert = build_converter(hint, ())

    def dump(self, result: object) -> bytes | None:
        """Return the JSON of `result`, or None if `load` would return something else."""
        if self._adapter is None:
            value = encode_json(as_plain_data(result))
        else:
            value = self._adapter.dump_json(result, by_alias=True, round_trip=True, warnings=False)
        return value if is_same(result, self.load(value)) else None

    def load(self, value: bytes) -> Any:
        """Return the result whose JSON is `value`."""
        return self._convert(from_json(b"", value)) if self._adapter is None else self._adapter.validate_json(value)


def is_same(result: Any, loaded: Any) -> bool:
    """Whether `loaded` equals `result`, and has its classes. Unlike `==`, this does not rely on a model's `__eq__`."""
    kind = type(loaded)
    if kind in (str, int, float):  # the annotation may name the base class, or `float` for an `int`
        return bool(result == loaded)
    if isinstance(loaded, Mapping):
        return isinstance(result, kind) and is_same(list(result.items()), list(loaded.items()))
    if type(result) is not kind:
        return False
    if isinstance(loaded, datetime):  # in the hour in which clocks change, it equals none with another `tzinfo`
        return bool(result.isoformat() == loaded.isoformat())
    if isinstance(loaded, time):  # with a `ZoneInfo`, it equals the naive time that comes back
        return result == loaded and (result.tzinfo is None) == (loaded.tzinfo is None)
    if isinstance(loaded, list | tuple):
        return len(result) == len(loaded) and all(map(is_same, result, loaded))
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind) if field.init or field.compare]
    elif is_pydantic(kind):
        names = [*pydantic_fields_of(kind), "__pydantic_extra__", "__pydantic_private__"]
    else:
        return (result == loaded) is True
    return all(is_same(getattr(result, name, None), getattr(loaded, name, None)) for name in names)
