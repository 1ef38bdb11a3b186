"""Pickles a `sentinel` under the name of its variable.

pickle itself looks only for a global with the name that the sentinel was given. That fails for
`FREE = sentinel("FREE")` in a class body, and for `_HELD = sentinel("HELD")`.
"""

import functools
import sys
lazy from collections.abc import Iterator


@functools.lru_cache(maxsize=1024)
def reduce_sentinel(value: sentinel) -> str:
    """Return the qualified name of a variable in the sentinel's module that has this value."""
    module = sys.modules.get(value.__module__)
    names = [name for name, found in variables_of(module, "", value.__module__) if found is value]
    if not names:
        raise TypeError(
            f"cannot pickle the sentinel {value.__name__}: assign it to a global or a class attribute in the module "
            "that creates it"
        )
    return value.__name__ if value.__name__ in names else names[0]


def variables_of(namespace: object, prefix: str, module_name: str) -> Iterator[tuple[str, object]]:
    """Yield the variables of a module or class, and those of the classes that it defines."""
    for name, value in dict(getattr(namespace, "__dict__", {})).items():
        yield prefix + name, value
        if issubclass(type(value), type) and (value.__module__, value.__qualname__) == (module_name, prefix + name):
            yield from variables_of(value, f"{prefix}{name}.", module_name)
