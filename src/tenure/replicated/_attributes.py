"""`Attributes`: the state of the user's object, and where its initial values come from.

An attribute gets its initial value from the first announcement in the log that has one. Until then, the value from this
member's own `__init__` stands in for it, since the member may replay older commands. Snapshots leave such a placeholder
out, unless a command has changed it.

The object keeps its identity through a restore, and no pickle names its class. Only the apply thread changes anything.
"""

from __future__ import annotations

import copyreg
import io
import pickle
from typing import Any, NoReturn, TypeAlias

from tenure.config import refuse

__all__ = ["PROTOCOL", "Attributes", "InitialValues"]

PROTOCOL = 5  # of pickle; fixed, since members may run different versions of Python

# The names of some attributes, and one pickle of their values, so that they can share objects.
InitialValues: TypeAlias = tuple[tuple[str, ...], bytes]


def replicated_object() -> NoReturn:
    """Stands for the user's object in pickles, which name this function. `Unpickler` replaces it."""
    raise pickle.UnpicklingError("this pickle is a part of a replicated object")


class Unpickler(pickle.Unpickler):
    """Resolves references to the user's object."""

    def __init__(self, data: bytes, owner: object) -> None:
        super().__init__(io.BytesIO(data))
        self._owner = owner

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == (__name__, replicated_object.__name__):
            return lambda: self._owner
        return super().find_class(module, name)


class Attributes:
    """The attributes of one object.

    Attributes:
        owner: the user's object.
    """

    def __init__(self, owner: object) -> None:
        """Take over a new object. Raises `InvalidArgument` if its state cannot be replicated."""
        check_layout(owner)
        self.owner = owner
        self._placeholders = {name: self._pickled_attribute(name) for name in vars(owner)}
        self._own_names = frozenset(vars(owner))
        self._own_values = self._dumps(vars(owner))
        self._announced: frozenset[str] = frozenset()
        self._unreadable: list[InitialValues] = []  # of a later version, whose classes this one cannot import

    def unannounced(self) -> InitialValues:
        """Return this member's initial values for the attributes that have none in the log yet. Any thread."""
        announced = self._announced
        if self._own_names <= announced:
            return (), b""
        values = {name: value for name, value in self._loads(self._own_values).items() if name not in announced}
        return tuple(values), self._dumps(values)

    def adopt(self, initial: InitialValues) -> None:
        """Apply the initial values of an announcement."""
        names = tuple(name for name in initial[0] if name not in self._announced)
        if names:
            self._assign((names, initial[1]))
            self._announced = self._announced.union(names)

    def dump(self) -> bytes:
        """Return the whole state."""
        values = {name: value for name, value in dict(vars(self.owner)).items() if not self._is_placeholder(name)}
        return self._dumps((values, sorted(self._announced), self._unreadable))

    def load(self, data: bytes) -> None:
        """Replace the state with the result of `dump`."""
        values, announced, unreadable = self._loads(data)
        current = vars(self.owner)
        current.clear()
        current.update(values)
        self._announced, self._placeholders, self._unreadable = frozenset(announced), {}, []
        for initial in unreadable:
            self._assign(initial)
        if missing := self._own_names - self._announced - current.keys():
            current.update({name: value for name, value in self._loads(self._own_values).items() if name in missing})
            self._placeholders = {name: self._pickled_attribute(name) for name in missing}

    def _assign(self, initial: InitialValues) -> None:
        names, data = initial
        try:
            values = self._loads(data)
        except Exception:
            if not self._own_names.isdisjoint(names):
                raise
            self._unreadable.append(initial)
            return
        current = vars(self.owner)
        for name in names:
            if name not in current or self._is_placeholder(name):
                current[name] = values[name]
            self._placeholders.pop(name, None)

    def _is_placeholder(self, name: str) -> bool:
        if name not in self._placeholders:
            return False
        return not self._announced or self._placeholders[name] == self._dumps(vars(self.owner)[name])

    def _pickled_attribute(self, name: str) -> bytes:
        try:
            data = self._dumps(vars(self.owner)[name])
            self._loads(data)
        except Exception as error:
            raise refuse(
                "factory",
                f"{type(self.owner).__name__}.{name} cannot be pickled ({error}), but every attribute is replicated: "
                "keep locks, files and connections outside the class",
            ) from error
        return data

    def _dumps(self, value: object) -> bytes:
        stream = io.BytesIO()
        pickler = pickle.Pickler(stream, PROTOCOL)
        pickler.dispatch_table = {**copyreg.dispatch_table, type(self.owner): self._reduce}
        pickler.dump(value)
        return stream.getvalue()

    def _reduce(self, value: object) -> Any:
        return (replicated_object, ()) if value is self.owner else value.__reduce_ex__(PROTOCOL)

    def _loads(self, data: bytes) -> Any:
        return Unpickler(data, self.owner).load()


def check_layout(owner: object) -> None:
    """Refuse an object that has state outside its `__dict__`, which snapshots would lose."""
    for base in type(owner).__mro__[:-1]:
        has_slots = vars(base).get("__slots__") or not hasattr(owner, "__dict__")
        is_compiled = "__new__" in vars(base) and not isinstance(vars(base)["__new__"], staticmethod)
        if has_slots or is_compiled:
            raise refuse(
                "factory",
                f"{base.__name__} keeps state outside __dict__, where it is not replicated: use a plain class without "
                "__slots__, and make a dict or a list one of its attributes",
            )
