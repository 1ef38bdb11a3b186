"""`Closure`: keeps closures that have the same default name from getting each other's results. Any thread.

The values that a closure has captured are not part of its keys. So in each process, a name belongs to the values of the
first closure that is called. They are compared at a closure's first call, when its variables have been assigned. A
value that may be different counts as different: that costs the caching, but never gives a wrong result.
"""

from __future__ import annotations

import contextlib
import hashlib
import weakref
from types import FunctionType
from typing import TYPE_CHECKING, Any

from tenure._api.caching.keys import form_of
from tenure._api.caching.outages import logger
from tenure._process.signals import is_from_signal_handler

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

__all__ = ["Closure", "forget_closures"]

NOT_CACHED = (
    "%s is not cached, since it has captured other values than the first closure of this name, whose results it would "
    "get: pass these values as arguments, or give each closure its own `name`"
)
OWN_STORE = object()  # stands for the store of the results, which has the same data for all closures that share them


def digest_of(value: object) -> bytes | None:
    try:
        return hashlib.sha256(form_of(value).encode()).digest()
    except Exception as error:  # looking at a proxy or a lazy attribute may raise anything
        if is_from_signal_handler(error):
            raise
        return None


def captured_by(function: Any, seen: set[object]) -> Iterator[object]:
    """Yield the values that a function has captured. A function among them stands for its code and its own values."""
    is_outermost = not seen
    seen.add(function)
    values = []
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # it is not assigned yet
            values.append(cell.cell_contents)
    if "<locals>" in function.__code__.co_qualname:
        defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
        values += (one for one in defaults if not is_outermost or digest_of(one) is None)  # the keys have the others
    for value in values:
        inner = value
        if type(value) is FunctionType and hasattr(value, "invalidate_all"):
            inner = getattr(value, "__wrapped__", value)  # a cached function, such as this one if it is recursive
        if type(inner) is not FunctionType:
            yield value
            continue
        yield inner.__code__
        if inner not in seen:
            yield from captured_by(inner, seen)


class Captured:
    """Remembers one value of the first closure. If possible, it does not keep an object such as a store alive."""

    def __init__(self, value: object) -> None:
        kind: Any = type(value)
        self._kind, self._digest = kind, digest_of(value)
        self._has_equality = kind.__hash__ is not None and kind.__eq__ is not object.__eq__  # as a `Path` has
        self._get: Callable[[], object] = lambda: value
        if not self._has_equality:
            with contextlib.suppress(TypeError):
                self._get = weakref.ref(value)

    def matches(self, value: object) -> bool:
        if type(value) is not self._kind:
            return False
        if value is (own := self._get()):
            return True
        if self._digest is not None:
            return self._digest == digest_of(value)
        with contextlib.suppress(Exception):
            return self._has_equality and (own == value) is True
        return False


firsts: dict[tuple[str, int], list[Captured]] = {}  # by name and database
warned: set[str] = set()


def forget_closures() -> None:
    """Let the next closure of each name be the first. Each test of an application may build the application anew."""
    firsts.clear()
    warned.clear()


class Closure:
    """Decides whether a function without a `name` of its own may use the entries of its default name."""

    def __init__(self, function: Callable[..., object], name: str, store: Any, database: int) -> None:
        self._function, self._name, self._store, self._database = function, name, store, database
        self._owns_name: bool | None = None

    def owns_name(self) -> bool:
        """Whether the function has captured nothing, or the same values as the first of its name."""
        if self._owns_name is None:
            self._owns_name = self._is_like_first()
            if not self._owns_name and self._name not in warned:
                warned.add(self._name)
                logger.warning(NOT_CACHED, self._name)
        return self._owns_name

    def _is_like_first(self) -> bool:
        if not (values := list(captured_by(self._function, set()))):
            return True
        store = self._store
        aio = store._find_aio and store._find_aio()
        values = [OWN_STORE if one is store or (one is aio and aio is not None) else one for one in values]
        scope = (self._name, self._database)
        first = firsts.get(scope) or firsts.setdefault(scope, [Captured(value) for value in values])
        return len(first) == len(values) and all(map(Captured.matches, first, values))
