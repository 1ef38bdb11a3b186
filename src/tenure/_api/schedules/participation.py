"""Decides whether this process may start scheduled runs, and holds the wrappers that frameworks put around each run."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING, Any

from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._api.schedules.jobs import Run

__all__ = ["SWITCH", "call_wrapped", "dedicate", "holds", "switch", "takes_part", "wrappers"]

SWITCH = "TENURE_SCHEDULES"
ON, OFF = ("on", "1", "true", "yes"), ("off", "0", "false", "no")

# The frameworks that forbid runs here, because this process is no server. They do not set `SWITCH` instead,
# since child processes would inherit it.
holds: set[str] = set()
wrappers: list[Callable[[Callable[[Run], Any], Run], Any]] = []  # each calls its first argument with its second
is_dedicated = False


def switch() -> bool | None:
    """Return whether `TENURE_SCHEDULES` is on or off, or None if the variable is not set."""
    setting = os.environ.get(SWITCH, "").strip().lower()
    if setting not in ("", *ON, *OFF):
        raise InvalidArgument(f"{SWITCH}: expected on or off, not {setting!r}", field=SWITCH)
    return setting in ON if setting else None


def takes_part() -> bool:
    """Whether this process may start scheduled runs: neither a framework nor `TENURE_SCHEDULES` forbids that."""
    return (is_dedicated or switch() is not False) and not holds


def dedicate() -> None:
    """Let this process start runs whatever frameworks and `TENURE_SCHEDULES` say, since that is its only job."""
    global is_dedicated
    is_dedicated = True
    holds.clear()


def call_wrapped(call: Callable[[Run], Any], run: Run) -> Any:
    """Call a scheduled function inside all wrappers."""
    for wrapper in wrappers:
        call = partial(wrapper, call)
    return call(run)
