"""Decides whether this process may start scheduled runs, and holds the wrappers that frameworks put around each run."""

from functools import partial
from typing import Any
lazy from collections.abc import Callable

from tenure._process.environment import variable
from tenure.errors import InvalidArgument
lazy from tenure._services.schedules.jobs import Run

SCHEDULES_VARIABLE = "TENURE_SCHEDULES"
ON, OFF = ("on", "1", "true", "yes"), ("off", "0", "false", "no")

# The frameworks that have disabled runs because this process is not a server. They cannot just set `TENURE_SCHEDULES`,
# since child processes would inherit that environment variable.
holds: set[str] = set()
wrappers: list[Callable[[Callable[[Run], Any], Run], Any]] = []  # each takes (call, run), and calls `call(run)`
is_dedicated = False


def read_schedules_variable() -> bool | None:
    """Return whether `TENURE_SCHEDULES` is on or off, or None if the variable is not set."""
    setting = (variable("schedules") or "").lower()
    if setting not in ("", *ON, *OFF):
        raise InvalidArgument(f"{SCHEDULES_VARIABLE}: expected on or off, not {setting!r}", field=SCHEDULES_VARIABLE)
    return setting in ON if setting else None


def may_run_schedules() -> bool:
    """Whether this process may start scheduled runs. A framework or `TENURE_SCHEDULES` can disable them."""
    return (is_dedicated or read_schedules_variable() is not False) and not holds


def dedicate_process() -> None:
    """Dedicate this process to running schedules, overriding frameworks and `TENURE_SCHEDULES`."""
    global is_dedicated
    is_dedicated = True
    holds.clear()


def call_wrapped(call: Callable[[Run], Any], run: Run) -> Any:
    """Call a scheduled function through the wrappers that frameworks have registered."""
    for wrapper in wrappers:
        call = partial(wrapper, call)
    return call(run)
