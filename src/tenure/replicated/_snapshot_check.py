"""Test-loads a snapshot before it replaces the log, since pickle can write data that it cannot read back.

To avoid affecting live objects, the test uses a scratch instance (the *stand-in*) in place of the user's object. For
the same reason, a class with a finalizer, or whose `__new__` may return a live object, is replaced by an *inert*
subclass that has neither.
"""

import abc
import contextlib
import copyreg
import functools
import sys
import types
from typing import Any
lazy from collections.abc import Callable, Iterable

from tenure._process.greenlets import unpatched
from tenure._process.signatures import unevaluated_signature
from tenure._process.user_code import is_user_module
from tenure.replicated._unpickling import Reader

REDUCING_METHODS = ("__reduce_ex__", "__reduce__")
ARGUMENT_METHODS = ("__getnewargs__", "__getnewargs_ex__")


class SnapshotLoadTester:
    """Test-loads snapshots.

    The apply thread calls `build_load_check`; the checks may run on any thread.
    """

    def __init__(self, root: type, initial_values: bytes, initial_classes: list[type]) -> None:
        """`initial_values` is the pickled attribute dictionary of a new `root` instance."""
        self._root = root
        self._initial_values = initial_values
        self._initial_classes = initial_classes
        self._stand_in: object = None
        self._using_stand_in = unpatched("_thread", "allocate_lock")()

    def build_load_check(self, data: bytes, classes: list[type]) -> Callable[[], None]:
        """Return a function that raises if `data` would fail to unpickle. `classes` lists the classes in `data`."""
        unsafe = {cls for cls in (*classes, *self._initial_classes) if is_unsafe_to_copy(cls, self._root)}

        def check() -> None:
            check_replaceable(unsafe.intersection(classes))
            with self._using_stand_in:
                self.load(data, unsafe)

        return check

    def load(self, data: bytes, unsafe: Iterable[type] = ()) -> None:
        """Unpickle a state to check that it loads, then discard it. `unsafe` lists the classes to replace."""
        if self._stand_in is None:
            self._stand_in = new_empty_instance(self._root)
        reader = InertReader(self._stand_in, {cls: inert_subclass(cls) for cls in unsafe})
        try:
            with contextlib.suppress(Exception):  # mimic startup, where `__init__` has already run
                vars(self._stand_in).update(reader.loads(self._initial_values)[0])
            reader.loads(data)
        finally:
            vars(self._stand_in).clear()


class InertReader(Reader):
    """A `Reader` that replaces some classes."""

    def __init__(self, owner: object, replacements: dict[type, type]) -> None:
        super().__init__(owner)
        self._replacements = replacements

    def find(self, module_name: str, name: str) -> Any:
        found = super().find(module_name, name)
        return self._replacements.get(found, found) if isinstance(found, type) else found


class Inert:
    """The first base of an inert subclass. It also hides the subclass from any registry in `__init_subclass__`."""

    __slots__ = ()

    def __init_subclass__(cls) -> None:
        pass

    def __new__(cls, *arguments: Any, **keywords: Any) -> Any:
        news = (vars(base).get("__new__") for base in cls.__mro__)
        new = next(new for new in news if isinstance(new, types.BuiltinFunctionType))
        with contextlib.suppress(TypeError, ValueError):  # `object` takes no arguments, and `str` might take others
            return new(cls, *arguments, **keywords)
        return new(cls)

    def __del__(self) -> None:
        pass


def inert_subclass(cls: type) -> type:
    """Return a subclass whose objects are always new, and have no finalizer. No code of `cls` runs meanwhile."""
    namespace: dict[str, object] = {"__slots__": (), "__module__": cls.__module__, "__qualname__": cls.__qualname__}
    if may_reuse_objects(cls) and overrides_any(cls, ARGUMENT_METHODS):
        namespace["__hash__"] = object.__hash__  # the real `__new__` would have set what the hash needs
    metaclass: Any = abc.ABCMeta if isinstance(cls, abc.ABCMeta) else type
    subclass: type = metaclass.__new__(type(cls), cls.__name__, (Inert, cls), namespace)
    return subclass


def new_empty_instance(cls: type) -> object:
    """Create an empty instance of `cls`. If `cls` defines `__del__`, leak the instance so that `__del__` never runs."""
    stand_in: object = object.__new__(cls)
    if hasattr(cls, "__del__"):
        import ctypes

        ctypes.pythonapi.Py_IncRef(ctypes.py_object(stand_in))
    return stand_in


@functools.lru_cache(maxsize=1024)
def is_unsafe_to_copy(cls: Any, root: type) -> bool:
    """Whether copying an instance of `cls` could affect live objects."""
    if hasattr(cls, "__del__") and is_user_module(module_of(cls, "__del__"), root):
        return True
    if not may_reuse_objects(cls):
        return False
    if is_user_module(module_of(cls, "__new__"), root):
        return True
    with contextlib.suppress(Exception):  # `__new__` may require arguments
        return cls.__new__(cls) is cls.__new__(cls)  # unpickling a singleton would overwrite the live object's state
    return False


def module_of(cls: type, method: str) -> str:
    """Return the module of the class that defines a method."""
    return next((base for base in cls.__mro__ if method in vars(base)), object).__module__


def may_reuse_objects(cls: type) -> bool:
    """Whether `cls.__new__` may reuse instances. We assume so if it is Python code outside the standard library."""
    new: object = cls.__new__
    if not isinstance(new, types.FunctionType) or issubclass(cls, tuple):
        return False
    return str(new.__module__).partition(".")[0] not in sys.stdlib_module_names


def overrides_any(cls: type, methods: Iterable[str]) -> bool:
    return any(getattr(cls, name, None) is not getattr(object, name, None) for name in methods)


def has_own_reducer(cls: type) -> bool:
    """Whether loading may bypass an inert subclass. The reducers of the standard library name the object's class."""
    packages = {module_of(cls, method).partition(".")[0] for method in REDUCING_METHODS}
    return cls in copyreg.dispatch_table or not packages <= sys.stdlib_module_names


def check_replaceable(classes: Iterable[type]) -> None:
    """Raise if inert subclasses could not show whether the objects of these classes load. Creates no objects."""
    for cls in classes:
        if overrides_any(cls, REDUCING_METHODS) or cls in copyreg.dispatch_table:
            if hasattr(cls, "__del__") and has_own_reducer(cls):
                raise TypeError(
                    f"a test would run {cls.__qualname__}.__del__ on a copy: give the class __getstate__ and "
                    "__setstate__ instead of __reduce__"
                )
        elif may_reuse_objects(cls) and not overrides_any(cls, ARGUMENT_METHODS):
            try:
                unevaluated_signature(cls.__new__).bind(cls)
            except TypeError as error:
                raise TypeError(f"{cls.__qualname__}.__new__ needs __getnewargs__: {error}") from None
