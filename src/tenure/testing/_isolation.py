"""The one sandbox of a process. It is made on first use, so that tests without a store load no compiled code."""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING

from tenure._api import stand_in

if TYPE_CHECKING:
    from tenure.testing._sandbox import Sandbox

__all__ = ["begin_test", "end_test", "isolate", "sandbox"]

made: list[Sandbox] = []
making = threading.RLock()
is_in_test = False


def isolate() -> None:
    """Have `tenure.open` and `tenure.connect` return the sandbox's store from now on."""
    stand_in.install(lambda: sandbox().store)


def sandbox() -> Sandbox:
    """Return the sandbox of this process. From the first call on, `tenure.open` and `tenure.connect` return its store.

    Raises:
        InvalidArgument: the process has opened a real store already.
    """
    with making:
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
    if ownership := sys.modules.get("tenure._api.caching.ownership"):  # tests without a store do not import it
        ownership.forget_owners()
    for one in made:
        one.reset()


def end_test() -> None:
    """End what the test has begun."""
    global is_in_test
    is_in_test = False
    for one in made:
        one._end_test()
