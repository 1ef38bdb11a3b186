"""Serves the table in `paths.py` to `import`. Python asks this finder last, so it hides no file and costs nothing."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

from tenure._compat.paths import MOVED, PATCHABLE, RENAMED

__all__ = ["MovedModules", "moved_module"]


class SplitModule(ModuleType):
    """An old module that passes each assignment on to its successors, so that `mock.patch` reaches their code.

    All successors get the name: in the old module, all their code looked it up in one place.
    """

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        for successor in self._successors(name):
            setattr(successor, name, value)

    def __delattr__(self, name: str) -> None:
        super().__delattr__(name)
        for successor in self._successors(name):
            vars(successor).pop(name, None)

    def _successors(self, name: str) -> list[ModuleType]:
        return [] if name.startswith("__") else [import_module(one) for one in MOVED[self.__name__]]


class MovedModules:
    """A finder and its loader."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        if name not in MOVED:
            return None
        is_package = any(other.startswith(f"{name}.") for other in MOVED)
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]  # `importlib.abc` is slow to import

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        """Replace the module by its one successor, so that `mock.patch` reaches it. Or fill it from a tuple."""
        successors = MOVED[module.__name__]
        if isinstance(successors, str):
            sys.modules[module.__name__] = import_module(successors)
            return
        exported: list[str] = []
        for successor in map(import_module, reversed(successors)):
            vars(module).update((name, one) for name, one in vars(successor).items() if not name.startswith("__"))
            exported += successor.__all__
        renamed = RENAMED.get(module.__name__, {})
        vars(module).update({old: vars(module)[new] for old, new in renamed.items()}, __all__=[*exported, *renamed])
        if module.__name__ in PATCHABLE:
            module.__class__ = SplitModule


def moved_module(package: str, name: str) -> ModuleType:
    """The last resort of a package's `__getattr__`. Its former modules were its attributes once they were loaded."""
    if f"{package}.{name}" not in MOVED:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return import_module(f"{package}.{name}")
