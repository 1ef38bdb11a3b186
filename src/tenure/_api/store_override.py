"""Lets tests replace the store that `tenure.open` and `tenure.connect` return. See `tenure.testing.sandbox`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["install", "is_installed", "store"]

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


def is_installed() -> bool:
    """Whether `install` was called, in which case this process never opens a real store."""
    return make is not None


def store() -> Any:
    """Return the test's replacement store. If there is none, record that a real store is in use and return None."""
    global has_real_store
    if make is not None:
        return make()
    has_real_store = True
    return None
