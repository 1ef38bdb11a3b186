"""The object that `store.settings` returns. It passes reads on to the newest instance of the model.

Only reading a name of the model, copying and comparing count as use. gevent and debuggers look at every object of the
heap, at moments when no thread may be started and no socket touched.
"""

from __future__ import annotations

import copy
import dataclasses
import enum
from typing import TYPE_CHECKING, Any, NoReturn, Protocol

if TYPE_CHECKING:
    from tenure._process.forks import Mark

__all__ = ["proxy_of", "source_of"]

IMMUTABLE = (str, bytes, int, float, type(None), enum.Enum)


class Source(Protocol):
    """A `LiveSettings`. Unless `here[0]` is true, `current` is up to date only after `resume`."""

    current: Any
    here: Mark

    def resume(self) -> None: ...


def proxy_of(source: Source, model: type) -> Any:
    """`source` is in a closure, so that no name collides with a field."""
    fields = getattr(model, "__dataclass_fields__", None) or getattr(model, "model_fields", ())
    names = {name for name in (*dir(model), *fields) if not name.startswith("__")}

    def current() -> Any:
        if not source.here[0]:
            source.resume()
        return source.current

    class Settings:
        __slots__ = ()
        __hash__ = None  # type: ignore[assignment]
        _tenure_source = source

        def __getattribute__(self, name: str) -> Any:
            if not source.here[0] and (name in names or name in (getattr(source.current, "model_extra", None) or ())):
                source.resume()
            return getattr(source.current, name)

        def __setattr__(self, name: str, value: object) -> NoReturn:
            raise AttributeError(f"settings are read-only: to change {name!r}, write its key with store.json")

        def __copy__(self) -> Any:
            return independent_copy(current(), fields)

        def __eq__(self, other: object) -> bool:
            return other is self or (isinstance(other, model) and bool(current() == other))

        def __repr__(self) -> str:
            return repr(source.current)

    if dataclasses.is_dataclass(model):  # `asdict` and `replace` look at the type, and not at `__class__`
        Settings.__dataclass_fields__ = model.__dataclass_fields__  # type: ignore[attr-defined]
    return Settings()


def independent_copy(instance: Any, fields: Any) -> Any:
    """A list in the copy must not be that of the live settings. Most models have none, and a deep copy is slow."""
    values = [getattr(instance, name, None) for name in fields]
    if all(isinstance(value, IMMUTABLE) for value in values) and not getattr(instance, "model_extra", None):
        return copy.copy(instance)
    try:
        return copy.deepcopy(instance)
    except TypeError:  # the model has made something that cannot be copied, such as a lock
        return copy.copy(instance)


def source_of(settings: object) -> object:
    """Return what a proxy stands on; None for any other object."""
    return getattr(type(settings), "_tenure_source", None)
