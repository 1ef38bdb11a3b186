"""Tells the application's own modules from those of libraries."""

import sys


def is_user_module(module_name: object, root: object) -> bool:
    """Whether a module is user code rather than a library.

    The package that defines `root`, a class or function, counts as user code, even if it is installed like a library.
    """
    package = str(module_name).partition(".")[0]
    if package in ("tenure", str(root.__module__).partition(".")[0]):
        return package != "tenure"
    path = str(getattr(sys.modules.get(str(module_name)), "__dict__", {}).get("__file__"))
    return package not in sys.stdlib_module_names and "site-packages" not in path and "dist-packages" not in path
