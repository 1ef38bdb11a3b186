"""`Attributes`: the state of the user's object, and where its initial values come from.

An attribute gets its initial value from the first announcement in the log that has one. Until then, the value from this
member's own `__init__` stands in for it, since the member may replay older commands. Snapshots leave such a placeholder
out, unless a command has changed it.

The object keeps its identity through a restore, and no pickle names its class. Only the apply thread changes anything.
"""

from __future__ import annotations

import contextlib
import copyreg
import inspect
import sys
import types
from typing import TYPE_CHECKING, Any, TypeAlias

from tenure.config import refuse
from tenure.replicated._pickling import Writer, dumps, replicated_object
from tenure.replicated._unpickling import Reader, loads

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from tenure.replicated._class_attributes import ClassAttributes

__all__ = [
    "Attributes",
    "InitialValues",
    "check_constructors",
    "replicated_object",
]  # pickles name the last one in this module

# The names of some attributes, and one pickle of their values, so that they can share objects.
InitialValues: TypeAlias = tuple[tuple[str, ...], bytes]


class StandIn:
    """Takes the place of the user's object in a copy of its state."""


class Attributes:
    """The attributes of one object.

    Attributes:
        owner: the user's object.
        of_class: the attributes of its classes, while an engine uses the object.
    """

    def __init__(self, owner: object) -> None:
        """Take over a new object. Raises `InvalidArgument` if its state cannot be replicated."""
        check_layout(owner)
        self.owner = owner
        self.of_class: ClassAttributes | None = None
        self._placeholders = {name: self._pickled_attribute(name) for name in vars(owner)}
        self._own_names = frozenset(vars(owner))
        writer = Writer(owner)
        self._own_values = writer.dumps(vars(owner))
        self._own_classes = writer.classes
        self._announced: frozenset[str] = frozenset()
        self._unreadable: list[InitialValues] = []  # of a later version, whose classes this one cannot import

    def unannounced(self) -> InitialValues:
        """Return this member's initial values for the attributes that have none in the log yet. Any thread."""
        announced = self._announced
        if self._own_names <= announced:
            return (), b""
        values = {name: value for name, value in self._loads(self._own_values).items() if name not in announced}
        return tuple(values), self._dumps(values)

    def adopt(self, initial: InitialValues, waits_for_imports: Callable[[], bool]) -> None:
        """Apply the initial values of an announcement."""
        names = tuple(name for name in initial[0] if name not in self._announced)
        if names:
            self._assign((names, initial[1]), waits_for_imports)
            self._announced = self._announced.union(names)

    def dump(self, writer: Writer) -> bytes:
        """Return the whole state. `writer` is a new one for the owner."""
        values = {name: value for name, value in dict(vars(self.owner)).items() if not self._is_placeholder(name)}
        of_class = None if self.of_class is None else self.of_class.changed(writer.between_frames)
        data = writer.dumps((values, sorted(self._announced), self._unreadable), of_class)
        if self.of_class is not None:
            self.of_class.check_sentinels(writer.classes)
        return data

    def can_be_copied(self, writer: Writer) -> bool:
        """Whether a copy of what `writer` has written would run no `__del__`, and would consist of new objects."""
        classes = (*writer.classes, *self._own_classes)
        return not any(hasattr(cls, "__del__") or may_reuse_objects(cls) for cls in classes)

    def load_on_trial(self, data: bytes) -> None:
        """Raise if a start could not load the result of `dump`. Any thread.

        The stand-in is of the owner's class only meanwhile, so that the `__del__` of that class never runs for it.
        """
        stand_in = StandIn()
        try:
            with contextlib.suppress(TypeError):  # the class has another layout
                object.__setattr__(stand_in, "__class__", type(self.owner))
            with contextlib.suppress(Exception):  # as at a start, where `__init__` has run
                vars(stand_in).update(loads(self._own_values, stand_in))
            Reader(stand_in).loads(data)
        finally:
            object.__setattr__(stand_in, "__class__", StandIn)
            vars(stand_in).clear()

    def load(self, data: bytes) -> None:
        """Replace the state with the result of `dump`."""
        (values, announced, unreadable), of_class = Reader(self.owner).loads(data)
        if self.of_class is not None:
            self.of_class.restore(of_class or {})
        current = vars(self.owner)
        current.clear()
        current.update(values)
        self._announced, self._placeholders, self._unreadable = frozenset(announced), {}, []
        for initial in unreadable:
            self._assign(initial)
        if missing := self._own_names - self._announced - current.keys():
            current.update({name: value for name, value in self._loads(self._own_values).items() if name in missing})
            self._placeholders = {name: self._pickled_attribute(name) for name in missing}

    def _assign(self, initial: InitialValues, waits_for_imports: Callable[[], bool] | None = None) -> None:
        names, data = initial
        try:
            values = loads(data, self.owner, waits_for_imports)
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
        return dumps(value, self.owner)

    def _loads(self, data: bytes) -> Any:
        return loads(data, self.owner)


def may_reuse_objects(cls: type) -> bool:
    """Whether its `__new__` may return a live object, as a singleton's does. pickle would set that one's state back."""
    new: object = cls.__new__
    if not isinstance(new, types.FunctionType) or issubclass(cls, tuple):
        return False
    return str(new.__module__).partition(".")[0] not in sys.stdlib_module_names


def check_constructors(classes: Iterable[type]) -> None:
    """Raise if pickle cannot call a class's own `__new__`. This much can be checked without making a copy."""
    for cls in classes:
        pickles_itself = any(
            getattr(cls, name, None) is not getattr(object, name, None)
            for name in ("__reduce_ex__", "__reduce__", "__getnewargs__", "__getnewargs_ex__")
        )
        if may_reuse_objects(cls) and not pickles_itself and cls not in copyreg.dispatch_table:
            try:
                inspect.signature(cls.__new__).bind(cls)
            except TypeError as error:
                raise TypeError(f"{cls.__qualname__}.__new__ needs __getnewargs__: {error}") from None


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
