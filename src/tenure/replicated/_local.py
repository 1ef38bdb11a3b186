"""The `local` decorator, which excludes class attributes from the replicated state."""

from __future__ import annotations

from typing import TypeVar
lazy from collections.abc import Callable

from tenure.config import refuse

Class = TypeVar("Class", bound=type)

MARK = "__tenure_local__"  # the class attribute that holds the names passed to `@local`


# Do not edit `local`, not even its docstring: stored fingerprints can include its code. See `PINNED_MODULES`.
def local(*names: str) -> Callable[[Class], Class]:
    """Mark attributes of a class as not state, such as a connection, a list of listeners or a large constant.

    A local attribute is never pickled, compared, reset or restored. Subclasses inherit the names. A command may read a
    local constant, but must not change a local value or call a listener.

    Args:
        *names: attributes of the class or of its bases. A member refuses an object that has such an attribute itself.

    Raises:
        InvalidArgument: an argument is not the name of an attribute.
    """
    given: tuple[object, ...] = names  # a bare `@local` passes the class
    for name in given:
        if not isinstance(name, str) or not name.isidentifier():
            raise refuse("names", f'{name!r} is not the name of an attribute: write @local("listeners", "TAX")')

    def mark(cls: Class) -> Class:
        if not isinstance(cls, type):
            raise refuse("names", f"{cls!r} is not a class: write @local(...) above the class that has the attributes")
        setattr(cls, MARK, frozenset(stored_name(cls, name) for name in names).union(vars(cls).get(MARK, ())))
        return cls

    return mark


def stored_name(cls: type, name: str) -> str:
    """Apply Python's name mangling to a private attribute name."""
    return f"_{cls.__name__.lstrip('_')}{name}" if name.startswith("__") and not name.endswith("__") else name


def local_names(cls: type, root: type) -> frozenset[str]:
    """Return a class's local attribute names. The names declared on `root` also apply to its bases."""
    deciding = root if cls in root.__mro__ else cls
    return frozenset(name for base in deciding.__mro__ for name in vars(base).get(MARK, ()))
