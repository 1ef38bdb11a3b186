"""`Ownership`: keeps functions that have the same default name from getting each other's results. Any thread.

Neither a function's code nor its captured values are part of its keys. So in each process, a name belongs to the first
function that a file defines with it, and to the values of the first closure that is called. This is decided at a
function's first call, when its variables have been assigned and its store is open.

Functions compete only if their stores may show the same data: see `Backend.data_scope`.
"""

from __future__ import annotations

import inspect
import weakref
from typing import TYPE_CHECKING, Any, NamedTuple

from tenure._api.caching.closures import Captures, values_of
from tenure._api.caching.outages import warn_once, warned

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["Ownership", "forget_owners"]

OTHER_VALUES = (
    "%s is not cached, since it has captured other values than the first closure of this name, whose results it would "
    "get: pass these values as arguments, or give each closure its own `name`"
)
OTHER_LINE = (
    "%s of line %d is not cached, since it would get the results of the function of this name in line %d: rename it, "
    "or give it a `name`"
)

Scope = tuple[str, ...]


class Load(NamedTuple):
    """The functions of one name that one execution of a file has defined. A reload keeps the globals, not the spec.

    Attributes:
        variables: the id of its globals, which must not be kept alive.
        stores: by each function's line, weak references to its stores.
    """

    variables: int
    spec: object
    stores: dict[int, set[weakref.ref[Any]]]


loads: dict[tuple[str, str, int], Load] = {}  # the latest, by file, prefix of the keys, and database
firsts: dict[tuple[str, int], dict[Scope, Captures]] = {}  # by name and database, in the order of their first calls


def forget_owners() -> None:
    """Let the next function of each name be the first. Each test of an application may build the application anew."""
    loads.clear()
    firsts.clear()
    warned.clear()


def scope_of(store: Any) -> Scope:
    scopes = {backend.data_scope for backend in store._groups.backends}
    return scopes.pop() if len(scopes) == 1 else ()


def may_overlap(one: Scope, other: Scope) -> bool:
    return one[: len(other)] == other[: len(one)]


class Ownership:
    """Decides whether a function without a `name` of its own may use the entries of its default name."""

    def __init__(self, function: Callable[..., object], name: str, serializer: str, store: Any, database: int) -> None:
        self._function, self._name, self._store, self._database = function, name, store, database
        self._owns_name: bool | None = None
        self._line = 0
        self._earlier: list[tuple[int, weakref.ref[Any]]] = []  # the line and the store of each namesake
        if inspect.isfunction(inner := inspect.unwrap(function)):
            self._note_definition(inner, (inner.__code__.co_filename, f"{name}:{serializer}", database))

    def _note_definition(self, function: Any, key: tuple[str, str, int]) -> None:
        self._line, variables = function.__code__.co_firstlineno, function.__globals__
        load = loads.get(key)
        if load is None or load.variables != id(variables) or load.spec is not variables.get("__spec__"):
            load = loads[key] = Load(id(variables), variables.get("__spec__"), {})
        for line, stores in list(load.stores.items()):
            if line == self._line:  # a factory may define both functions again, and the first stays the first
                break
            self._earlier += ((line, store) for store in list(stores))
        load.stores.setdefault(self._line, set()).add(weakref.ref(self._store))

    def owns_name(self) -> bool:
        """Whether no other function has the name. If one has, a warning gives the remedy."""
        if self._owns_name is None:
            self._owns_name = self._is_first_definition() and self._is_like_first_closure()
        return self._owns_name

    def _is_first_definition(self) -> bool:
        for line, reference in self._earlier:
            if (store := reference()) is None or may_overlap(scope_of(store), scope_of(self._store)):
                warn_once(OTHER_LINE, self._name, self._line, line)
                return False
        return True

    def _is_like_first_closure(self) -> bool:
        if not (values := values_of(self._function, self._store)):
            return True
        scope, known, own = scope_of(self._store), firsts.setdefault((self._name, self._database), {}), None
        if scope not in known:
            known.setdefault(scope, own := Captures(values))  # before comparing, so that one of two threads is first
        for other, captures in list(known.items()):
            if captures is own:
                break
            if may_overlap(scope, other) and not captures.match(values):
                if own is not None and known.get(scope) is own:
                    del known[scope]
                warn_once(OTHER_VALUES, self._name)
                return False
        return True
