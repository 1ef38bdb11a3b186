"""Prevents a forked child from closing the event loops that its parent uses with a store.

asyncio closes a loop when it is garbage collected, which removes the loop's wake-up socket from its epoll instance. A
child shares that instance with its parent, so if the child closed a loop, threads in the parent could no longer wake
it. To prevent this, the child keeps these loops alive. The parent holds only weak references.

Forks that skip Python's fork hooks are not covered. Thread-safe.
"""

import atexit
import os
from threading import get_ident
from weakref import WeakValueDictionary
lazy from asyncio import AbstractEventLoop

used_loops: WeakValueDictionary[int, AbstractEventLoop] = WeakValueDictionary()
held_loops: dict[int, list[AbstractEventLoop]] = {}  # keyed by the id of the forking thread
inherited_loops: list[AbstractEventLoop] = []


def keep_open_in_children(loop: AbstractEventLoop) -> None:
    """Protect `loop` from the garbage collectors of forked children."""
    if id(loop) not in used_loops:
        used_loops[id(loop)] = loop


def before_fork() -> None:
    """Take strong references to the loops now, because the child frees other threads' data before its hooks run."""
    held_loops[get_ident()] = [loop for reference in used_loops.valuerefs() if (loop := reference()) is not None]


def after_fork_in_parent() -> None:
    held_loops.pop(get_ident(), None)


def after_fork_in_child() -> None:
    while held_loops:
        inherited_loops.extend(held_loops.popitem()[1])


def disable_closing() -> None:
    """Make `close` a no-op on inherited loops, since an exiting interpreter finalizes even referenced objects."""
    for loop in inherited_loops:
        vars(loop)["close"] = lambda: None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=before_fork, after_in_parent=after_fork_in_parent, after_in_child=after_fork_in_child)
    atexit.register(disable_closing)
