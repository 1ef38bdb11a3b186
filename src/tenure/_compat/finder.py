"""An import hook for the old paths in `paths.py`. It runs last, so it never shadows or slows a normal import."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

from tenure._compat.paths import MOVED, PATCHABLE_MODULES, RENAMED

__all__ = ["MovedModules", "resolve_moved_module"]


class SplitModule(ModuleType):
    """Stands in for a module that was split up, and forwards assignments so that `mock.patch` keeps working.

    Each assignment goes to all of the new modules, because their code used to share one namespace.
    """

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        for successor in self._successor_modules(name):
            setattr(successor, name, value)

    def __delattr__(self, name: str) -> None:
        super().__delattr__(name)
        for successor in self._successor_modules(name):
            vars(successor).pop(name, None)

    def _successor_modules(self, name: str) -> list[ModuleType]:
        return [] if name.startswith("__") else [import_module(path) for path in MOVED[self.__name__]]


class MovedModules:
    """Finds and loads modules by their old import paths."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        if name not in MOVED:
            return None
        is_package = any(other.startswith(f"{name}.") for other in MOVED)
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]  # `importlib.abc` is slow to import

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        """Make `module` an alias of its replacement, or copy attributes into it if its `MOVED` entry is a tuple."""
        successors = MOVED[module.__name__]
        if isinstance(successors, str):
            sys.modules[module.__name__] = import_module(successors)
            return
        exported: list[str] = []
        for successor in map(import_module, reversed(successors)):
            vars(module).update((name, value) for name, value in vars(successor).items() if not name.startswith("__"))
            exported += successor.__all__
        renamed = RENAMED.get(module.__name__, {})
        vars(module).update({old: vars(module)[new] for old, new in renamed.items()}, __all__=[*exported, *renamed])
        if module.__name__ in PATCHABLE_MODULES:
            module.__class__ = SplitModule


def resolve_moved_module(package: str, name: str) -> ModuleType:
    """Resolve a moved submodule for a package's `__getattr__`, since old code may access it as an attribute."""
    if f"{package}.{name}" not in MOVED:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return import_module(f"{package}.{name}")
