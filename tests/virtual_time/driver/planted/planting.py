"""Decorators that register a bug under the name of its function."""

import functools
from collections.abc import Callable

from tests.virtual_time.driver.machine import Machine

BUGS: dict[str, Callable[[], None]] = {}


class Overridden:
    """Behaves like another object, except for the given attributes."""

    def __init__(self, original, **attributes) -> None:
        self._original = original
        vars(self).update(attributes)

    def __getattr__(self, name: str):
        return getattr(self._original, name)

    def __enter__(self):
        self._original.__enter__()
        return self

    def __exit__(self, *exception):
        return self._original.__exit__(*exception)


def at_start(bug):
    """The function is called before the run begins."""
    BUGS[bug.__name__] = bug
    return bug


def wrap(owner, name: str, wrapper) -> None:
    original = getattr(owner, name)

    def call(*arguments, **options):
        return wrapper(original, *arguments, **options)

    setattr(owner, name, call)


def instead_of(owner, name: str):
    """The function replaces a method of a class, or a function of a module. Its first argument is the original."""

    def register(bug):
        BUGS[bug.__name__] = functools.partial(wrap, owner, name, bug)
        return bug

    return register


def in_api(name: str):
    """The function replaces a method of each machine's blocking API. Its first argument is the original."""

    def register(bug):
        def open_with_bug(open_store, machine):
            store, api = open_store(machine)
            return store, Overridden(api, **{name: functools.partial(bug, getattr(api, name))})

        BUGS[bug.__name__] = functools.partial(wrap, Machine, "open", open_with_bug)
        return bug

    return register
