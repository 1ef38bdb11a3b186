"""Overrides the fields of a settings object for a test, and checks that the new values were accepted."""

import dataclasses
import enum
import json
import sys
from collections.abc import Mapping
from typing import Any
lazy from collections.abc import Callable

from tenure._services.models.hints import first_field_key, pydantic_fields_of
from tenure._services.settings.feed import Feed
from tenure._services.settings.incomplete import Incomplete
from tenure.config import refuse
from tenure.errors import Timeout
lazy from tenure.store import Store

SETTINGS_TIMEOUT_S = 30.0


def override(store: Store, settings: object, values: Mapping[str, object], before_writing: Callable[[], None]) -> None:
    """See `Sandbox.override`."""
    feed = Feed(settings)
    live = feed._live
    # Read the prefix first, because doing so loads settings that were declared before the store was opened.
    prefix = live.prefix
    keys, pairs = keys_by_name(live.current), dict[bytes, bytes | None]()
    for name, value in values.items():
        if name not in keys:
            raise refuse(name, f"{live.current.__class__.__name__} has no such field")
        try:
            pairs[prefix + keys[name].encode()] = json.dumps(to_jsonable(value)).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise refuse(name, f"the value cannot be stored as JSON: {error}") from error
    former = dict(zip(pairs, store.get_many(list(pairs)), strict=True))
    before_writing()
    write(store, feed, pairs)
    errors = feed.errors
    for name, value in values.items():
        if reason := errors.get(keys[name]) or why_not_applied(live.current, name, value):
            write(store, feed, former)
            raise refuse(name, reason)


def write(store: Store, feed: Feed, pairs: Mapping[bytes, bytes | None]) -> None:
    with store.transaction() as transaction:
        for key, value in pairs.items():
            if value is None:
                transaction.delete(key)
            else:
                transaction[key] = value
    if not feed.wait(SETTINGS_TIMEOUT_S):
        raise Timeout("the settings did not update in time: check whether one of the model's validators hangs")


def keys_by_name(instance: Any) -> dict[str, str]:
    """Map the name of each settable field to its key."""
    if fields := pydantic_fields_of(model := instance.__class__):
        extras = None if isinstance(instance, Incomplete) else getattr(instance, "model_extra", None)
        extra = {name: name for name in extras or ()}
        return {name: first_field_key(name, field) for name, field in fields.items()} | extra
    if dataclasses.is_dataclass(model):
        return {field.name: field.name for field in dataclasses.fields(model) if field.init}
    return {}


def why_not_applied(instance: Any, name: str, value: object) -> str | None:
    """Return the reason why an override had no effect, or None if it was applied.

    An applied override may differ from `value`, because validators can convert values.
    """
    if not isinstance(instance, Incomplete) and name not in getattr(instance, "model_fields_set", (name,)):
        return "the model ignored the value stored under this field's key: give the field a plain alias"
    if isinstance(value, bool | list | dict | None) and to_jsonable(getattr(instance, name)) == json.dumps(
        to_jsonable(value)
    ):
        return f"expected text, not {type(value).__name__}"  # the field fell back to the raw JSON string
    return None


def to_jsonable(value: Any) -> Any:
    """Convert a value to the JSON-compatible form that a settings model accepts."""
    if isinstance(value, enum.Enum):
        return to_jsonable(value.value)
    if isinstance(value, str | int | float | None):
        return value
    if hasattr(value, "get_secret_value"):
        return to_jsonable(value.get_secret_value())
    if isinstance(value, Mapping):
        return {to_jsonable(key): to_jsonable(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [to_jsonable(item) for item in value]
    if getattr(value, "__pydantic_root_model__", False):
        return to_jsonable(value.root)
    if not isinstance(value, type) and (keys := keys_by_name(value)):
        return {key: to_jsonable(getattr(value, name)) for name, key in keys.items()}
    pydantic = sys.modules.get("pydantic_core")  # any remaining type can only belong to a pydantic model's field
    return str(value) if pydantic is None else pydantic.to_jsonable_python(value, fallback=str)
