"""Lets tests replace the store that `tenure.open` and `tenure.connect` return. See `tenure.testing.sandbox`.

A child process that does not inherit this module's state, such as a spawned pool worker, learns of the sandbox through
an environment variable.
"""

import os
from importlib import import_module
from typing import Any
lazy from collections.abc import Callable

from tenure._process.environment import full_name, variable
from tenure.errors import InvalidArgument

VARIABLE, INHERITED = "sandbox", "child-of-a-test"  # a value that no deployment sets by accident
INSTALLED_TOO_LATE_ERROR = (
    "a real store was opened before the sandbox started, so tests would change its data: set "
    "`tenure_sandbox = true` in pytest's settings to start the sandbox before the application is imported"
)

make: Callable[[], Any] | None = None
has_real_store = False


def install(make_store: Callable[[], Any]) -> None:
    """Make `tenure.open` and `tenure.connect` return the result of `make_store` from now on.

    Raises `InvalidArgument` if the process may have opened a real store already.
    """
    global make
    if has_real_store:
        raise InvalidArgument(INSTALLED_TOO_LATE_ERROR)
    make = make_store
    os.environ[full_name(VARIABLE)] = INHERITED


def is_installed() -> bool:
    """Whether `install` was called here or in a parent process, in which case this process opens no real store."""
    return make is not None or variable(VARIABLE) == INHERITED


def store() -> Any:
    """Return the test's replacement store. If there is none, record that a real store is in use and return None."""
    global has_real_store
    if make is not None:
        return make()
    if is_installed():
        return import_module("tenure.testing").sandbox().store
    has_real_store = True
    return None
