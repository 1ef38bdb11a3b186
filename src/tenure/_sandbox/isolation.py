"""Manages the process-wide sandbox. It is created lazily, so that tests without a store load no compiled code.

A child process that does not inherit this module's state, such as a spawned pool worker, learns of the sandbox through
an environment variable.
"""

import os
import sys
import threading

from tenure._process.environment import full_name, variable
from tenure.errors import InvalidArgument
lazy from tenure._sandbox.sandbox import Sandbox
lazy from tenure.store import Store

VARIABLE, INHERITED = "sandbox", "child-of-a-test"  # a value that no deployment sets by accident
INSTALLED_TOO_LATE_ERROR = (
    "a real store was opened before the sandbox started, so tests would change its data: set "
    "`tenure_sandbox = true` in pytest's settings to start the sandbox before the application is imported"
)

made: list[Sandbox] = []
creation_lock = threading.RLock()
is_isolated = has_real_store = is_in_test = False
imitates_connection = False  # whether the sandbox refuses what a store from `tenure.connect` refuses


def isolate() -> None:
    """Have `tenure.open` and `tenure.connect` return the sandbox's store from now on.

    Raises `InvalidArgument` if the process may have opened a real store already.
    """
    global is_isolated
    if has_real_store:
        raise InvalidArgument(INSTALLED_TOO_LATE_ERROR)
    is_isolated = True
    os.environ[full_name(VARIABLE)] = INHERITED


def is_installed() -> bool:
    """Whether `isolate` was called here or in a parent process, in which case this process opens no real store."""
    return is_isolated or variable(VARIABLE) == INHERITED


def replacement() -> Store | None:
    """Return the sandbox's store. If it is not installed, record that a real store is in use and return None."""
    global has_real_store
    if is_installed():
        return sandbox().store
    has_real_store = True
    return None


def sandbox() -> Sandbox:
    """Return this process's sandbox, creating it if necessary.

    After the first call, `tenure.open` and `tenure.connect` return the sandbox's store.

    Raises:
        InvalidArgument: the process has already opened a real store.
    """
    with creation_lock:
        if not made:
            isolate()
            from tenure._sandbox.sandbox import Sandbox

            created = Sandbox()
            created._store._imitates_connection = imitates_connection
            made.append(created)
            if is_in_test:
                begin_test()
    return made[0]


def begin_test() -> None:
    """Give the next test a fresh store."""
    global is_in_test
    is_in_test = True
    if ownership := sys.modules.get("tenure._services.caching.ownership"):  # tests without a store do not import it
        ownership.forget_owners()
    for instance in made:
        instance.reset()


def end_test() -> None:
    """Stop the schedules and simulated outages that the test started."""
    global is_in_test
    is_in_test = False
    for instance in made:
        instance._end_test()
