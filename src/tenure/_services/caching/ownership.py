"""`NameOwnership`: keeps functions that have the same default name from getting each other's results. Thread-safe.

Cache keys include neither a function's code nor its captured values, and a result's digest cannot see inside every
object, so two functions with the same name could collide.
Within a process, only the first definition of a name in a file may use the cache. If several closures share a name,
each must have the same captured values as the one that was called first. The check runs on a function's first call,
when the captured variables have been assigned and the store is open.

Functions only conflict if their stores may share data; see `Backend.data_scope`.
"""

import inspect
import weakref
from typing import Any, NamedTuple
lazy from collections.abc import Callable

from tenure._services.caching.circuit_breaker import warn_once, warned
from tenure._services.caching.closures import Captures, captured_values

OTHER_CLOSURE_WARNING = (
    "%s is not cached, since it would get the results of an earlier closure that has the same name but different "
    "captured values: pass these values as arguments, or give each closure its own `name`"
)
OTHER_DEFINITION_WARNING = (
    "%s on line %d is not cached, because the function on line %d has the same name: rename it, or give it a `name`"
)

Scope = tuple[str, ...]


class Load(NamedTuple):
    """Records the functions with a given name that were defined during one execution of a file.

    Reloading a module reuses its globals but replaces its `__spec__`, so both are needed to identify an execution.

    Attributes:
        variables: the `id()` of the module's globals, stored instead of a reference so that they can be freed.
        stores: weak references to each function's stores, keyed by the function's line number.
    """

    variables: int
    spec: object
    stores: dict[int, set[weakref.ref[Any]]]


loads: dict[tuple[str, str, int], Load] = {}  # the latest load for each (file, key prefix, database)
first_closures: dict[tuple[str, int], dict[Scope, Captures]] = {}  # the first closure called, by name and database


def forget_owners() -> None:
    """Reset the ownership of all names, since a test suite may rebuild its application for each test."""
    loads.clear()
    first_closures.clear()
    warned.clear()


def scope_of(store: Any) -> Scope:
    """Return the `Backend.data_scope` that all groups of a store have in common."""
    scopes = {backend.data_scope for backend in store._groups.backends}
    return scopes.pop() if len(scopes) == 1 else ()


def may_overlap(one: Scope, other: Scope) -> bool:
    return one[: len(other)] == other[: len(one)]


class NameOwnership:
    """Decides whether a function without an explicit `name` may use the cache entries under its default name."""

    def __init__(self, function: Callable[..., object], name: str, serializer: str, store: Any, database: int) -> None:
        self._function, self._name, self._store, self._database = function, name, store, database
        self._owns_name: bool | None = None
        self._line = 0
        self._earlier: list[tuple[int, weakref.ref[Any]]] = []  # (line, store) of earlier functions with this name
        if inspect.isfunction(inner := inspect.unwrap(function)):
            self._record_definition(inner, (inner.__code__.co_filename, f"{name}:{serializer}", database))

    def _record_definition(self, function: Any, key: tuple[str, str, int]) -> None:
        self._line, variables = function.__code__.co_firstlineno, function.__globals__
        load = loads.get(key)
        if load is None or load.variables != id(variables) or load.spec is not variables.get("__spec__"):
            load = loads[key] = Load(id(variables), variables.get("__spec__"), {})
        for line, stores in list(load.stores.items()):
            if line == self._line:  # if a factory defines both functions again, keep their original order
                break
            self._earlier += ((line, store) for store in list(stores))
        load.stores.setdefault(self._line, set()).add(weakref.ref(self._store))

    def owns_name(self) -> bool:
        """Return whether this function owns its name. If not, log a warning that suggests a fix."""
        if self._owns_name is None:
            self._owns_name = self._is_first_definition() and self._matches_first_closure()
        return self._owns_name

    def _is_first_definition(self) -> bool:
        for line, reference in self._earlier:
            if (store := reference()) is None or may_overlap(scope_of(store), scope_of(self._store)):
                warn_once(OTHER_DEFINITION_WARNING, self._name, self._line, line)
                return False
        return True

    def _matches_first_closure(self) -> bool:
        if not (values := captured_values(self._function, self._store)):
            return True
        scope, known, own = scope_of(self._store), first_closures.setdefault((self._name, self._database), {}), None
        if scope not in known:
            known.setdefault(scope, own := Captures(values))  # register before comparing, in case threads race
        for other, captures in list(known.items()):
            if captures is own:
                break
            if may_overlap(scope, other) and not captures.match(values):
                if own is not None and known.get(scope) is own:
                    del known[scope]
                warn_once(OTHER_CLOSURE_WARNING, self._name)
                return False
        return True
