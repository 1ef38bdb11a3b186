"""`loads`: the short way through the pickle of a call or an answer. All other cases go to a `Reader`.

A caller's thread wakes with cold caches, where each Python frame is costly. So the usual case is one function.
pickle uses the `__import__` of the function that calls it. This module's ends the attempt instead of waiting.
"""

from __future__ import annotations

import builtins
import pickle
import sys
from typing import TYPE_CHECKING, Any

from tenure.replicated._appendix import ALL_LAYOUTS, FIELDS, MARK, TAIL_BYTES, loaded
from tenure.replicated._fields import layout_of
from tenure.replicated._unpickling import LARGE_BYTES, NAMES_A_CLASS, Reader

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["loads"]


class NotImported(BaseException):
    """Ends the short way. It passes the user's own code."""


def imported_module(name: str, *_: object) -> object:
    module = sys.modules.get(name)
    if module is None or getattr(getattr(module, "__spec__", None), "_initializing", False):
        raise NotImported
    return module


globals()["__builtins__"] = {**vars(builtins), "__import__": imported_module}


def loads(data: bytes, owner: object = None, waits_for_imports: Callable[[], bool] | None = None) -> Any:
    """Return the value of a pickle, in which `owner` takes the place of the user's object.

    While `waits_for_imports()` is true, a class is used only after its module is imported to the end.
    """
    try:
        if len(data) < LARGE_BYTES:
            if NAMES_A_CLASS not in data:
                return pickle.loads(data)
            if owner is None and data[-1] == MARK[0]:
                more = loaded(data[-TAIL_BYTES - int.from_bytes(data[-TAIL_BYTES:-1], "little") :])
                for (module_name, name), stored in more[FIELDS].items() if FIELDS in more else ():
                    cls = getattr(sys.modules.get(module_name), name, None)
                    if not isinstance(cls, type) or layout_of(cls) != stored:
                        break
                else:
                    if ALL_LAYOUTS in more:
                        return pickle.loads(data)
    except NotImported:
        pass
    return Reader(owner, waits_for_imports).loads(data)[0]
