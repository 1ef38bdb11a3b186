"""Manages the process-wide sandbox. It is created lazily, so that tests without a store load no compiled code."""

import sys
import threading

from tenure._api import store_override
lazy from tenure.testing._sandbox import Sandbox

made: list[Sandbox] = []
creation_lock = threading.RLock()
is_in_test = False


def isolate() -> None:
    """Have `tenure.open` and `tenure.connect` return the sandbox's store from now on."""
    store_override.install(lambda: sandbox().store)


def sandbox() -> Sandbox:
    """Return this process's sandbox, creating it if necessary.

    After the first call, `tenure.open` and `tenure.connect` return the sandbox's store.

    Raises:
        InvalidArgument: the process has already opened a real store.
    """
    with creation_lock:
        if not made:
            isolate()
            from tenure.testing._sandbox import Sandbox

            made.append(Sandbox())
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
