"""The fast path for unpickling calls and answers. Anything unusual falls back to a `Reader`.

The common case is inlined into one function, because Python calls are slow in a thread that has just woken up with cold
CPU caches. The fast path must not block on an import, so this module overrides `__import__` to abort instead. This
works because pickle uses the calling module's `__import__`.
"""

import builtins
import pickle
import sys
from typing import Any
lazy from collections.abc import Callable

from tenure.replicated._appendix import ALL_LAYOUTS_KEY, END_MARKER, FIELDS_KEY, TRAILER_BYTES, unpickle_appendix
from tenure.replicated._fields import layout_of
from tenure.replicated._unpickling import LARGE_PICKLE_BYTES, STACK_GLOBAL_OPCODE, Reader


class NotImported(BaseException):
    """Aborts the fast path. Not an `Exception`, so that user code does not catch it."""


def imported_module(name: str, *_: object) -> object:
    module = None if name == "itertools" else sys.modules.get(name)  # only `Reader` can load its objects
    if module is None or getattr(getattr(module, "__spec__", None), "_initializing", False):
        raise NotImported
    return module


globals()["__builtins__"] = {**vars(builtins), "__import__": imported_module}


def loads(data: bytes, owner: object = None, waits_for_imports: Callable[[], bool] | None = None) -> Any:
    """Unpickle `data`, substituting `owner` for each reference to the replicated object.

    While `waits_for_imports()` is true, a class is used only after its module has finished importing.
    """
    try:
        if len(data) < LARGE_PICKLE_BYTES:
            if STACK_GLOBAL_OPCODE not in data:
                return pickle.loads(data)
            if owner is None and data[-1] == END_MARKER[0]:
                metadata = unpickle_appendix(data[-TRAILER_BYTES - int.from_bytes(data[-TRAILER_BYTES:-1], "little") :])
                for (module_name, name), stored in metadata[FIELDS_KEY].items() if FIELDS_KEY in metadata else ():
                    cls = getattr(sys.modules.get(module_name), name, None)
                    if not isinstance(cls, type) or layout_of(cls) != stored:
                        break
                else:
                    if ALL_LAYOUTS_KEY in metadata:
                        return pickle.loads(data)
    except NotImported:
        pass
    return Reader(owner, waits_for_imports).loads(data)[0]
