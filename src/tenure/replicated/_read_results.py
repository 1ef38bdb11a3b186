"""Copies what a function passed to `read` returns, so that its caller cannot reach the state through it.

The copy is made while commands still wait, and covers only what the result refers to. It is a round trip through
pickle, as for the result of a call, except that it stays in this process. So whatever has a name or an identity is
passed by reference: classes, functions, enum members, constants, and the replicated object inside a result.
For most results, `GraphCopier` makes the same copy without pickle, and leaves out what nobody can change.

The state can always be pickled. An object that cannot is therefore no part of it, and is returned as it is.
"""

import io
import pickle
import types
from collections.abc import ItemsView, KeysView, ValuesView
from typing import Any
lazy from collections.abc import Callable

from tenure._core.graph_copy import GraphCopier
from tenure._process.signals import is_from_signal_handler
from tenure.replicated._appendix import PICKLE_PROTOCOL
from tenure.replicated._copy_plans import is_shared_class, plan_of
from tenure.replicated._pickling import Reducers
from tenure.replicated._stored_iterators import STAND_INS
lazy from tenure.replicated._constants import Constants

STAND_IN_OF: dict[object, type] = {stand_in.original: stand_in for stand_in in STAND_INS.values()}
MAX_DEPTH = 3  # how far containers are taken apart around an object that cannot be copied


def result_copier(owner: object, constants: Constants) -> Callable[[Any], Any]:
    """Return a thread-safe function that copies a result, so that it shares nothing mutable with the state."""
    return GraphCopier(plan_of, constants.ids | {id(owner)}, PicklingCopier(owner, constants).copy).copy


class PicklingCopier:
    """Copies the results that `GraphCopier` cannot. Thread-safe."""

    def __init__(self, owner: object, constants: Constants) -> None:
        self._owner = owner
        self._constants = constants

    def copy(self, result: Any, depth: int = 0) -> Any:
        """Return a copy of `result` that shares nothing mutable with the state."""
        if is_shared_class(type(result)):
            return result
        try:
            return self._round_trip(result, shares_owner=depth > 0 or result is not self._owner)
        except Exception as error:
            if is_from_signal_handler(error):
                raise
        return self._copy_items(result, depth + 1) if depth < MAX_DEPTH else result

    def _round_trip(self, result: object, *, shares_owner: bool) -> Any:
        def is_shared(value: object) -> bool:
            return (shares_owner and value is self._owner) or self._constants.contains(value)

        pickler = SharingPickler(stream := io.BytesIO(), is_shared)
        pickler.dump(result)
        stream.seek(0)
        return SharingUnpickler(stream, pickler.shared).load()

    def _copy_items(self, container: Any, depth: int) -> Any:
        """Copy a container item by item, since pickle has refused it or one of its items."""
        kind = type(container)
        if kind in (list, tuple, set, frozenset):
            return kind(self.copy(item, depth) for item in container)
        if kind in (dict, frozendict, types.MappingProxyType):
            return kind({self.copy(key, depth): self.copy(value, depth) for key, value in container.items()})
        if issubclass(kind, KeysView):
            return dict.fromkeys(self.copy(list(container), depth)).keys()
        if issubclass(kind, ValuesView):
            return dict(enumerate(self.copy(list(container), depth))).values()
        if issubclass(kind, ItemsView):
            return dict(self.copy(list(container), depth)).items()
        return container


def shared_object(index: int) -> Any:
    """A placeholder in the pickle, which `SharingUnpickler` replaces."""
    raise pickle.UnpicklingError(f"object {index} exists only while the result of a read is copied")


class SharingPickler(pickle.Pickler):
    """Collects the objects that keep their identity in `shared`, and stores only their positions."""

    def __init__(self, stream: io.BytesIO, is_shared: Callable[[object], bool]) -> None:
        super().__init__(stream, PICKLE_PROTOCOL)
        self.dispatch_table = Reducers()
        self.shared: list[object] = []
        self._is_shared = is_shared

    def reducer_override(self, value: object) -> Any:
        kind = type(value)
        if value is not shared_object and (is_shared_class(kind) or self._is_shared(value)):
            self.shared.append(STAND_IN_OF.get(value, value) if kind is type else value)
            return shared_object, (len(self.shared) - 1,)
        return NotImplemented


class SharingUnpickler(pickle.Unpickler):
    def __init__(self, stream: io.BytesIO, shared: list[object]) -> None:
        super().__init__(stream)
        self._shared = shared

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == (__name__, shared_object.__name__):
            return self._shared.__getitem__
        return super().find_class(module, name)
