"""Determines the default name of a cached function, and its possible aliases. Thread-safe.

A script's functions are named after its module or file, so their names depend on how the script was started.
"""

import inspect
import os
import sys
from itertools import takewhile
from pathlib import Path
from typing import Any

from tenure._services.caching.circuit_breaker import warn_once

MAIN_MODULE_NAMES = ("__main__", "__mp_main__")
SYMLINK_WARNING = (
    "the script %s is a symbolic link, so the names of its cached functions depend on the path used to run it, and "
    "invalidation may miss some results: pass an explicit `name` to `cached`"
)


def qualified_name(thing: Any) -> str:
    """Return the module and qualified name of a function or class.

    A child of `multiprocessing` imports the main module as `__mp_main__`, which is mapped back to `__main__`.
    """
    return f"{'__main__' if thing.__module__ == '__mp_main__' else thing.__module__}.{thing.__qualname__}"


def default_names_of(function: Any) -> list[str]:
    """Return a function's default name, followed by the names it would get if its script were started differently."""
    if function.__module__ not in MAIN_MODULE_NAMES:
        return [qualified_name(function)]
    variables = getattr(inspect.unwrap(function), "__globals__", {})
    if variables.get("__name__") not in MAIN_MODULE_NAMES:
        variables = getattr(sys.modules.get(function.__module__), "__dict__", {})
    modules = [getattr(variables.get("__spec__"), "name", "__main__")]
    if (file := Path(variables.get("__file__") or "<stdin>")).name != "<stdin>":
        if os.path.islink(file):  # noqa: PTH114 - unlike `Path.is_symlink`, this never raises
            warn_once(SYMLINK_WARNING, str(file))
        modules += (*possible_module_names(file), *possible_module_names(Path(os.path.realpath(file))))
    names = (f"{module}.{function.__qualname__}" for module in modules if module not in MAIN_MODULE_NAMES)
    return [*(name.encode(errors="backslashreplace").decode() for name in names), qualified_name(function)]


def possible_module_names(file: Path) -> list[str]:
    """Return a script's possible module names: first as a standalone file, then within each enclosing package.

    Packages do not need an `__init__.py`, so any directory with an importable name counts as one.
    """
    packages = list(takewhile(str.isidentifier, reversed(file.parent.parts)))
    dotted = (".".join([*reversed(packages[: depth + 1]), file.stem]) for depth in range(len(packages)))
    return [f"{file.parent.name}.__main__" if file.stem == "__main__" else file.stem, *dotted]
