"""`Incomplete`: takes the place of a model's instance while the stored value of some field is invalid or unknown.

The model's real instance has the default in such a field, so readers must not get hold of it. The stand-in has only the
other fields.
"""

import inspect
from functools import cached_property
from typing import Any
lazy from collections.abc import Callable, Mapping

from tenure._services.settings.copies import unshared_copy
lazy from tenure.errors import TenureError

# The attributes through which `vars`, `pickle`, `copy.deepcopy` and pydantic read all values.
FULL_STATE_ATTRIBUTES = (
    "__dict__",
    "__getstate__",
    "__reduce__",
    "__reduce_ex__",
    "__deepcopy__",
    "__pydantic_extra__",
)


class Incomplete:
    """The base class of the stand-ins."""

    __slots__ = ()


def incomplete_instance(
    model: type, instance: Any, readable: Mapping[str, Any], refusal: Callable[[str], TenureError], *, copies: bool
) -> Any:
    """Return a stand-in for `instance` (None if there is none) that has only the fields in `readable`.

    The model's own methods and properties run on the stand-in, so they work unless they read another field. Any other
    way to reach a value raises `refusal(name)`, which must not be an `AttributeError`: callers would use a default.
    """
    fields = {*getattr(model, "__dataclass_fields__", ()), *getattr(model, "model_fields", ())}
    state = {*fields, *FULL_STATE_ATTRIBUTES, *getattr(instance, "__dict__", ())}
    state.update(getattr(model, "__private_attributes__", ()))
    takes_extras = getattr(model, "model_config", {}).get("extra") == "allow"

    class StandIn(Incomplete):
        __slots__ = ()
        __hash__ = object.__hash__

        def __eq__(self, other: object) -> bool:
            if other is not self and isinstance(other, model):
                raise refusal("__eq__")
            return other is self

        def __getattribute__(self, name: str) -> Any:
            if name in readable:
                return unshared_copy(readable[name]) if copies else readable[name]
            if name == "__class__":
                return model
            owner = next((base for base in model.__mro__ if name in vars(base)), None)
            if name in state or (owner is None and takes_extras and not name.startswith("_")):
                raise refusal(name)
            if owner is None:
                raise AttributeError(f"{model.__name__!r} object has no attribute {name!r}")
            if inspect.ismemberdescriptor(member := vars(owner)[name]):  # a slot
                raise refusal(name)
            is_code = inspect.isfunction(member) or isinstance(member, property | cached_property)
            if is_code and owner.__module__.startswith("pydantic.") and not name.startswith("__"):
                raise refusal(name)  # such as `model_dump`, which would wrap the error in one of its own
            if isinstance(member, cached_property):
                return member.func(self)
            return member.__get__(self, model) if is_code else getattr(model, name)

        def __dir__(self) -> list[str]:
            return sorted({*dir(model), *fields})

        def __repr__(self) -> str:
            return f"<{model.__name__}, without {', '.join(sorted(fields - readable.keys()))}>"

    return StandIn()
