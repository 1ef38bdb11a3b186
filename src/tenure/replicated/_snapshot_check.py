"""Test-loads a snapshot before it replaces the log, since pickle can write data that it cannot read back.

To avoid affecting live objects, the test uses a scratch instance (the *stand-in*) in place of the user's object. For
the same reason, it is skipped if the state contains a singleton or an object with a finalizer.
"""

from __future__ import annotations

import contextlib
import copyreg
import functools
import inspect
import sys
import types
from typing import TYPE_CHECKING, Any

from tenure._process.fork_gate import get_logger
from tenure._process.user_code import is_user_module
from tenure.replicated._loading import loads
from tenure.replicated._unpickling import Reader

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = ["SnapshotLoadTester"]

logger = get_logger("tenure.replicated")


class SnapshotLoadTester:
    """Test-loads snapshots.

    The apply thread calls `build_load_check`; the checks may run on any thread, one at a time.
    """

    def __init__(self, root: type, initial_values: bytes, initial_classes: list[type]) -> None:
        """`initial_values` is the pickled attribute dictionary of a new `root` instance."""
        self._root = root
        self._initial_values = initial_values
        self._initial_classes = initial_classes
        self._stand_in: object = None
        self._has_reported = False

    def build_load_check(self, data: bytes, classes: list[type]) -> Callable[[], None]:
        """Return a function that raises if `data` would fail to unpickle. `classes` lists the classes in `data`."""
        for cls in (*classes, *self._initial_classes):
            if (why := why_unsafe_to_copy(cls, self._root)) is not None:
                self._report(cls, why)
                return functools.partial(check_constructors, classes)
        return lambda: self.load(data)

    def _report(self, cls: type, why: str) -> None:
        if not self._has_reported:
            self._has_reported = True
            logger.warning(
                "the snapshots of %s are not test-loaded, since the stored class %s %s. A snapshot that pickle "
                "cannot load could therefore go unnoticed and replace the log. Test restarting from a snapshot, or "
                "keep that class out of the state",
                self._root.__name__,
                cls.__qualname__,
                why,
                extra={"event": "snapshot_not_checked"},
            )

    def load(self, data: bytes) -> None:
        """Unpickle a state to check that it loads, then discard it."""
        if self._stand_in is None:
            self._stand_in = new_empty_instance(self._root)
        try:
            with contextlib.suppress(Exception):  # mimic startup, where `__init__` has already run
                vars(self._stand_in).update(loads(self._initial_values, self._stand_in))
            Reader(self._stand_in).loads(data)
        finally:
            vars(self._stand_in).clear()


def new_empty_instance(cls: type) -> object:
    """Create an empty instance of `cls`. If `cls` defines `__del__`, leak the instance so that `__del__` never runs."""
    stand_in: object = object.__new__(cls)
    if hasattr(cls, "__del__"):
        import ctypes

        ctypes.pythonapi.Py_IncRef(ctypes.py_object(stand_in))
    return stand_in


@functools.lru_cache(maxsize=1024)
def why_unsafe_to_copy(cls: Any, root: type) -> str | None:
    """Return why copying an instance of `cls` could affect live objects, or None if it is safe."""
    if hasattr(cls, "__del__") and is_user_module(module_of(cls, "__del__"), root):
        return "has its own __del__"
    if not may_reuse_objects(cls):
        return None
    if is_user_module(module_of(cls, "__new__"), root):
        return "has its own __new__"
    with contextlib.suppress(Exception):  # `__new__` may require arguments
        if cls.__new__(cls) is cls.__new__(cls):
            return "is a singleton"  # unpickling would overwrite the live object's state
    return None


def module_of(cls: type, method: str) -> str:
    """Return the module of the class that defines a method."""
    return next((base for base in cls.__mro__ if method in vars(base)), object).__module__


def may_reuse_objects(cls: type) -> bool:
    """Whether `cls.__new__` may reuse instances. We assume so if it is Python code outside the standard library."""
    new: object = cls.__new__
    if not isinstance(new, types.FunctionType) or issubclass(cls, tuple):
        return False
    return str(new.__module__).partition(".")[0] not in sys.stdlib_module_names


def check_constructors(classes: Iterable[type]) -> None:
    """Raise if a class's custom `__new__` needs arguments that pickle would not pass. Creates no objects."""
    for cls in classes:
        pickles_itself = any(
            getattr(cls, name, None) is not getattr(object, name, None)
            for name in ("__reduce_ex__", "__reduce__", "__getnewargs__", "__getnewargs_ex__")
        )
        if may_reuse_objects(cls) and not pickles_itself and cls not in copyreg.dispatch_table:
            try:
                inspect.signature(cls.__new__).bind(cls)
            except TypeError as error:
                raise TypeError(f"{cls.__qualname__}.__new__ needs __getnewargs__: {error}") from None
