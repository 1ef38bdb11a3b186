"""Finds the hidden parts of a stored setting that an edit would lose. The operator cannot see them to notice that."""

import contextlib
import json
from typing import Any
lazy from collections.abc import Iterator

from tenure._services.settings.models import parse_stored_value
from tenure._services.settings.url_passwords import mask_strings
lazy from tenure._services.settings.catalog import Field

__all__: list[str] = []

UNNAMED_PART = "a part whose name is hidden"


def describe_dropped_parts(field: Field, stored: bytes, value: bytes) -> list[str]:
    """Describe the hidden parts of `stored` that `value` lacks. Only the names of declared fields are revealed."""
    found, shape = [], "".join(field.shapes)
    with contextlib.suppress(ValueError, RecursionError):  # no model can read such a value
        for path in dropped_paths(parse_stored_value(stored), parse_stored_value(value), is_secret=field.is_secret):
            is_declared = all(isinstance(name, int) or f"{json.dumps(name)}:" in shape for name in path)
            found.append((".".join(map(str, path)) or "the password") if is_declared else UNNAMED_PART)
    return list(dict.fromkeys(found))


def dropped_paths(stored: Any, value: Any, *, is_secret: bool) -> Iterator[tuple[str | int, ...]]:
    if not isinstance(stored, dict | list):
        if not is_secret and has_password(stored) and not has_password(value):
            yield ()
        return
    kept = members_of(value) if type(value) is type(stored) else {}
    for name, member in members_of(stored).items():
        if name in kept:
            yield from ((name, *path) for path in dropped_paths(member, kept[name], is_secret=is_secret))
        elif is_secret or has_password(member):
            yield (name,)


def members_of(container: dict[str, Any] | list[Any]) -> dict[Any, Any]:
    return container if isinstance(container, dict) else dict(enumerate(container))


def has_password(value: Any) -> bool:
    return bool(mask_strings(value) != value)
