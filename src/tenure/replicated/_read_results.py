"""Copies what a function passed to `read` returns, so that its caller cannot reach the state through it.

The copy is made while commands still wait, and covers only what the result refers to. It is a round trip through
pickle, as for the result of a call, except that it stays in this process. So whatever has a name or an identity is
passed by reference: classes, functions, enum members, constants, and the replicated object inside a result.

The state can always be pickled. An object that cannot is therefore no part of it, and is returned as it is.
"""

import copyreg
import enum
import functools
import io
import itertools
import pickle
import types
import uuid
from collections.abc import ItemsView, KeysView, ValuesView
from datetime import datetime, time
from typing import Any
lazy from collections.abc import Callable

from tenure._process.signals import is_from_signal_handler
from tenure.engine._machines.fingerprint import SCALAR_TYPES
from tenure.replicated._appendix import PICKLE_PROTOCOL
from tenure.replicated._pickling import Reducers
from tenure.replicated._stored_iterators import STAND_INS
lazy from tenure.replicated._constants import Constants

IMMUTABLE_TYPES = SCALAR_TYPES | {datetime, time, uuid.UUID, object, sentinel}
NAMED_TYPES = (type, types.FunctionType, types.ModuleType, enum.Enum)
STAND_IN_OF: dict[object, type] = {stand_in.original: stand_in for stand_in in STAND_INS.values()}
PICKLING_HOOKS = frozenset({"__new__", "__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getattr__"})
MAX_DEPTH = 3  # how far containers are taken apart around an object that cannot be copied


class ResultCopier:
    """Copies the results of one member's reads. Thread-safe."""

    def __init__(self, owner: object, constants: Constants) -> None:
        self._owner = owner
        self._constants = constants

    def copy(self, result: Any, depth: int = 0) -> Any:
        """Return a copy of `result` that shares nothing mutable with the state."""
        kind: Any = type(result)
        if kind in IMMUTABLE_TYPES or issubclass(kind, NAMED_TYPES):
            return result
        if kind in (list, tuple, set, frozenset) and IMMUTABLE_TYPES.issuperset(map(type, result)):
            return kind(result)
        if kind is dict and IMMUTABLE_TYPES.issuperset(map(type, itertools.chain(result, result.values()))):
            return result.copy()
        if is_plain_class(kind) and result is not self._owner and (attributes := flat_attributes(result)) is not None:
            if self._constants.contains(result):
                return result
            copy = object.__new__(kind)
            vars(copy).update(attributes)
            return copy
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


@functools.lru_cache(maxsize=1024)
def is_plain_class(kind: type) -> bool:
    """Whether pickle copies an instance by copying its `__dict__`, which is much faster to do directly."""
    has_hooks = any(not PICKLING_HOOKS.isdisjoint(vars(base)) for base in kind.__mro__[:-1])
    return kind.__basicsize__ == object.__basicsize__ and not has_hooks and kind not in copyreg.dispatch_table


def flat_attributes(value: object) -> dict[str, object] | None:
    """Return the attributes of a plain object, if all are immutable."""
    attributes = getattr(value, "__dict__", None)
    is_flat = type(attributes) is dict and all(
        type(item) in IMMUTABLE_TYPES or isinstance(item, NAMED_TYPES) for item in attributes.values()
    )
    return attributes if is_flat else None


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
        if value is not shared_object and (
            kind in IMMUTABLE_TYPES or issubclass(kind, NAMED_TYPES) or self._is_shared(value)
        ):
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
