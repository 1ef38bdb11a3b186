"""The proxy that `store.settings` returns, which forwards reads to the newest instance of the model.

The *model* is the user's dataclass or pydantic model. The proxy gets its instances from a `Source`. In a forked child,
or before the store is open, the source is idle. When the proxy is first used, the source loads the values and starts
keeping them up to date. Reading the model's attributes counts as a use, as does copying, comparing or printing the
proxy. Other introspection does not, because gevent and debuggers inspect every object on the heap at times when it is
unsafe to start threads or use sockets.

Each reader gets its own copy of a mutable value, such as a list, unless the program has passed `copy=False`. The
compiled `SettingsReads` handles the common case of reading a scalar, and calls this module for the rest.
"""

import copy
import dataclasses
import logging
from typing import Any, NoReturn, Protocol

from tenure._api import problems
from tenure._api.codec import SettingsReads
from tenure._process.fork_gate import get_logger
from tenure._services.settings.copies import build_copiers, is_slow
from tenure._services.settings.incomplete import FULL_STATE_ATTRIBUTES, Incomplete
lazy from tenure._process.forks import Mark
lazy from tenure._services.settings.copies import Copiers

logger = get_logger("tenure.settings")

SLOW_COPY_WARNING = (
    "each read of %s.%s copies its value, which takes 20 microseconds or more: pass copy=False to `store.settings` if "
    "your code never modifies the value, or declare the field as a frozenset or tuple"
)
SCALAR_TYPES = frozenset({bool, int, float, str, type(None)})
# pydantic's `==` reads these before the values.
PYDANTIC_EQ_ATTRIBUTES = ("__pydantic_fields_set__", "__pydantic_private__")
SHALLOW_COPY_METHODS = ("model_copy", "copy")  # pydantic methods that return a shallow copy


class Source(Protocol):
    """Supplies a proxy with instances of the model: a `LiveSettings`, or a `DeferredFeed` until the store is open.

    `current` is the newest instance of the model. If `here[0]` is false, call `resume` before reading `current`:
    no task in this process is updating it, or the first values may still arrive.
    """

    @property
    def current(self) -> Any: ...

    @property
    def here(self) -> Mark: ...

    def resume(self) -> None: ...


def make_proxy(source: Source, model: type, *, copies: bool) -> Any:
    """Return a read-only settings object that forwards attribute reads to `source.current`.

    `source` is kept in a closure, so that no attribute of the proxy collides with a field.
    """
    fields = getattr(model, "__dataclass_fields__", None) or getattr(model, "model_fields", ())
    names = {name for name in (*dir(model), *fields) if not name.startswith("__")}.union(
        FULL_STATE_ATTRIBUTES, PYDANTIC_EQ_ATTRIBUTES
    )
    shallow = SHALLOW_COPY_METHODS if hasattr(model, "model_copy") else ()
    examined: tuple[object, Copiers, set[str]] = (None, {}, set())  # (instance, its copiers, names already timed)
    slow: set[str] = set()

    def for_reader(instance: object, value: Any, name: str | None = None) -> Any:
        nonlocal examined
        if (known := examined)[0] is not instance:
            examined = known = (instance, build_copiers(instance), {*FULL_STATE_ATTRIBUTES, *slow})
        _, copier = known[1].get(id(value), (None, None))
        if copier is None:
            return value
        if name is not None and name not in known[2]:
            known[2].add(name)
            if is_slow(copier, value):
                slow.add(name)
                problems.log(logger, logging.WARNING, SLOW_COPY_WARNING, model.__name__, name)
        return copier(value)

    def current() -> Any:
        if not source.here[0]:
            source.resume()
        return source.current

    def attribute_for_reader(instance: object, name: str, value: Any) -> Any:
        if isinstance(instance, Incomplete):  # it makes its own copies
            return value
        if name in shallow:
            return getattr(for_reader(instance, instance), name)
        return for_reader(instance, value, name) if copies else value

    def read(_: object, name: str) -> Any:
        if not source.here[0] and (name in names or is_extra(source.current, name)):
            source.resume()
        value = getattr(instance := source.current, name)
        return value if type(value) in SCALAR_TYPES else attribute_for_reader(instance, name, value)

    class Settings(SettingsReads):
        __slots__ = ()
        __hash__ = None  # type: ignore[assignment]
        _tenure_source = source

        def __dir__(self) -> list[str]:
            return dir(source.current)  # the default implementation would read `__dict__`

        def __setattr__(self, name: str, value: object) -> NoReturn:
            raise AttributeError(f"settings are read-only: to change {name!r}, write its key with store.json")

        def __copy__(self) -> Any:
            return copy.copy(for_reader(instance := current(), instance))

        def __eq__(self, other: object) -> bool:
            return other is self or (isinstance(other, model) and bool(current() == other))

        def __str__(self) -> str:
            return repr(current())

        def __repr__(self) -> str:
            return repr(source.current)

    if dataclasses.is_dataclass(model):  # `asdict` and `replace` look at the type, and not at `__class__`
        Settings.__dataclass_fields__ = model.__dataclass_fields__  # type: ignore[attr-defined]
    return Settings(read, attribute_for_reader)


def is_extra(instance: object, name: str) -> bool:
    """Whether `name` may be one of a pydantic model's extra fields."""
    if isinstance(instance, Incomplete):
        return getattr(instance.__class__, "model_config", {}).get("extra") == "allow" and not name.startswith("_")
    return name in (getattr(instance, "model_extra", None) or ())


def source_of(settings: object) -> object:
    """Return the `Source` that a settings object reads from, or None for any other object."""
    return getattr(type(settings), "_tenure_source", None)
