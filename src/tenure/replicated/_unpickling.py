"""Reads the pickles of `_pickling.py`. It converts dataclasses, and finds classes whose module is being imported."""

from __future__ import annotations

import contextlib
import functools
import io
import pickle
import sys
import time
from typing import TYPE_CHECKING, Any, ClassVar

from tenure.replicated._appendix import CLASS_ATTRIBUTES, FIELDS, appendix_of
from tenure.replicated._fields import Conversion, layout_of
from tenure.replicated._pickling import OWNER_NAME

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["NAMES_A_CLASS", "Reader", "loads"]

NAMES_A_CLASS = pickle.STACK_GLOBAL[0]  # a pickle without this byte has only built-in values
LARGE_BYTES = 256 << 10
IMPORT_POLL_S = 0.002
USUAL_STEPS: dict[int, Any] = pickle._Unpickler.dispatch


def loads(data: bytes, owner: object = None, waits_for_imports: Callable[[], bool] | None = None) -> Any:
    """Return the value of a pickle. The other arguments are those of `Reader`."""
    if NAMES_A_CLASS not in data and len(data) < LARGE_BYTES:
        return pickle.loads(data)
    return Reader(owner, waits_for_imports).loads(data)[0]


class Reader:
    """Reads one pickle.

    Attributes:
        classes: those that the pickle has named.
    """

    __slots__ = ("_owner", "_waits_for_imports", "classes")

    def __init__(self, owner: object = None, waits_for_imports: Callable[[], bool] | None = None) -> None:
        """`owner` takes the place of the user's object.

        While `waits_for_imports()`, a class is used only when its module is imported to the end: a command may need
        what follows the class there.
        """
        self._owner = owner
        self._waits_for_imports = waits_for_imports
        self.classes: list[type] = []

    def loads(self, data: bytes) -> tuple[Any, Any]:
        """Return the value, and the class attributes or None."""
        more, conversions = appendix_of(data), {}
        for name, stored in more.get(FIELDS, {}).items():
            cls = self.find(*name)
            if isinstance(cls, type) and layout_of(cls) not in (stored, None):
                conversions[cls] = Conversion(cls, stored)
        stream = io.BytesIO(data) if len(data) < LARGE_BYTES else YieldingStream(data)
        unpickler: Any = ConvertingUnpickler(stream, conversions) if conversions else CompiledUnpickler(stream)
        unpickler.reader = self
        return unpickler.load(), unpickler.load() if CLASS_ATTRIBUTES in more else None

    def find(self, module_name: str, name: str) -> Any:
        """Return the class or function of this name."""
        if (module_name, name) == OWNER_NAME and self._owner is not None:
            return lambda: self._owner
        module = sys.modules.get(module_name)
        while self._waits_for_imports is not None and is_being_imported(module) and self._waits_for_imports():
            time.sleep(IMPORT_POLL_S)
        found: Any = None
        if module is not None:
            with contextlib.suppress(AttributeError):
                found = functools.reduce(getattr, name.split("."), module)
        if found is None:
            __import__(module_name)
            found = functools.reduce(getattr, name.split("."), sys.modules[module_name])
        if isinstance(found, type):
            self.classes.append(found)
        return found


def is_being_imported(module: object) -> bool:
    return getattr(getattr(module, "__spec__", None), "_initializing", False)


class YieldingStream:
    """Its methods are written in Python, which lets other threads run between two frames."""

    def __init__(self, data: bytes) -> None:
        stream = io.BytesIO(data)
        self._read, self.readinto, self.readline = stream.read, stream.readinto, stream.readline

    def read(self, size: int) -> bytes:
        return self._read(size)


class CompiledUnpickler(pickle.Unpickler):
    reader: Reader

    def find_class(self, module: str, name: str) -> Any:
        return self.reader.find(module, name)


class ConvertingUnpickler(pickle._Unpickler):
    """Only the unpickler in Python lets us see an object's state. It is several times slower than the compiled one."""

    reader: Reader
    stack: list[Any]

    def __init__(self, stream: Any, conversions: dict[type, Conversion]) -> None:
        super().__init__(stream)
        self._conversions = conversions

    def find_class(self, module: str, name: str) -> Any:
        return self.reader.find(module, name)

    def _build(self) -> None:
        if (conversion := self._conversions.get(type(self.stack[-2]))) is None:
            USUAL_STEPS[pickle.BUILD[0]](self)
        else:
            state = self.stack.pop()
            conversion.set_state(self.stack[-1], state)

    def _create(self) -> None:
        """An object without fields has no state to build."""
        USUAL_STEPS[pickle.NEWOBJ[0]](self)
        if (conversion := self._conversions.get(type(self.stack[-1]))) is not None and not conversion.stored_names:
            conversion.set_state(self.stack[-1], {})

    dispatch: ClassVar[dict[int, Any]] = {
        **USUAL_STEPS,
        pickle.BUILD[0]: _build,
        pickle.NEWOBJ[0]: _create,
    }
