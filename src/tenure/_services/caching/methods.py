"""`Method`: a descriptor for cached methods that also binds `invalidate` to the instance. Thread-safe.

With a plain function, `shop.total.invalidate` would be a function attribute with no access to `shop`. Both classes here
forward all other attributes, including `__class__`, so `inspect` still sees a function and a method.
"""

from functools import partial
from types import MethodType
from typing import Any

from tenure._api.deferred_bodies import is_function

own = object.__getattribute__


def may_be_method(function: Any) -> bool:
    """Whether a function was defined in a class, or takes `self`."""
    if not is_function(function):
        return False
    is_in_class = function.__qualname__.split(".")[-2:-1] not in ([], ["<locals>"])
    return is_in_class or function.__code__.co_varnames[:1] == ("self",)


class Method:
    """A descriptor that proxies the cached function `call`.

    `call` must have an `_invalidate_bound` attribute: a variant of `invalidate` whose first argument is the instance.
    """

    __slots__ = ("__weakref__", "_call")

    def __init__(self, call: Any) -> None:
        object.__setattr__(self, "_call", call)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return own(self, "_call") if instance is None else BoundMethod(own(self, "_call"), instance)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return own(self, "_call")(*args, **kwargs)

    def __getattribute__(self, name: str) -> Any:
        return own(self, name) if name in ("__get__", "__reduce_ex__") else getattr(own(self, "_call"), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(own(self, "_call"), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(own(self, "_call"), name)

    def __reduce_ex__(self, protocol: object) -> Any:
        # Pickle by name, like a function. This is only reached for static methods.
        return self.__qualname__

    def __repr__(self) -> str:
        return repr(own(self, "_call"))


class BoundMethod:
    """A proxy for a bound cached method, whose `invalidate` is bound to the same instance."""

    __slots__ = ("__weakref__", "_method")

    def __init__(self, call: Any, instance: object) -> None:
        self._method = MethodType(call, instance)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return own(self, "_method")(*args, **kwargs)

    def __getattribute__(self, name: str) -> Any:
        method = own(self, "_method")
        if name == "invalidate" and method.invalidate is method._invalidate:  # a test may have patched `invalidate`
            return partial(method._invalidate_bound, method.__self__)
        return getattr(method, name)

    def __eq__(self, other: object) -> bool:
        return bool(own(self, "_method") == (own(other, "_method") if type(other) is BoundMethod else other))

    def __hash__(self) -> int:
        return hash(own(self, "_method"))

    def __repr__(self) -> str:
        return repr(own(self, "_method"))
