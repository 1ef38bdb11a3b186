"""Makes one interpreter behave like a separate process for each node.

Any mutable global that is not handled here is shared by all nodes, and can fake a bug.
"""

import concurrent.futures.thread
import contextlib
import importlib
import logging
import pkgutil
import sys
from collections.abc import Callable

from tests.virtual_time.driver import world

SWITCH_INTERVAL_S = 0.0001  # as in library/python.c
LAZY_STANDARD_MODULES = ("encodings.cp437", "encodings.idna", "ssl")
LAZY_PACKAGES = (
    "_api",
    "_configuration",
    "_keyvalue",
    "_open",
    "_process",
    "_redis",
    "_remote",
    "_services",
    "admin",
    "coordinator",
    "engine",
    "replicated",
)


class PerNodeAttribute:
    """An attribute that has a separate value in each simulated process."""

    def __init__(self, make_default: Callable[[], object]) -> None:
        self._make_default = make_default

    def _key(self) -> tuple[int, int]:
        node = world.current_node()
        return node, world.nodes[node].process

    def __get__(self, instance, owner):
        values, key = vars(instance), self._key()
        if key not in values:
            return values.setdefault(key, self._make_default())
        return values[key]

    def __set__(self, instance, value) -> None:
        vars(instance)[self._key()] = value


class PerNodeDict:
    """Stands in for a global dict, and has separate contents in each simulated process."""

    contents = PerNodeAttribute(dict)

    def get(self, key, default=None):
        return self.contents.get(key, default)

    def setdefault(self, key, default):
        return self.contents.setdefault(key, default)

    def __bool__(self) -> bool:
        return True  # the product tests it only to skip work


class NoLock(contextlib.nullcontext):
    """Replaces a global lock, which a killed thread would never release."""

    def acquire(self) -> None:
        pass

    def release(self) -> None:
        pass


def separate_nodes() -> None:
    """Must be called before the rest of tenure is imported."""
    from tenure._process import forks

    forks.PerProcess._made = PerNodeAttribute(lambda: None)
    forks.Process.creation_lock = PerNodeAttribute(forks.new_mutex)

    from tenure._api import own_writes

    own_writes.followers = PerNodeDict()
    logging._lock = NoLock()
    concurrent.futures.thread._global_shutdown_lock = NoLock()  # held while a pool starts a thread
    sys.setswitchinterval(SWITCH_INTERVAL_S)


def import_lazy_modules() -> None:
    """Import what the product would import later. A thread that is killed during an import keeps the import's lock."""
    for name in LAZY_STANDARD_MODULES:
        importlib.import_module(name)
    for name in LAZY_PACKAGES:
        package = importlib.import_module(f"tenure.{name}")
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            with contextlib.suppress(ImportError):  # optional dependencies are not available
                importlib.import_module(module.name)
