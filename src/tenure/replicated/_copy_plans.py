"""Decides how `GraphCopier` treats the instances of each class in the result of a read."""

import copyreg
import enum
import inspect
import types
import uuid
from datetime import datetime, time
from typing import Any

from tenure._core.graph_copy import CopyPlan
from tenure._process.signals import is_from_signal_handler
from tenure.engine._machines.fingerprint import SCALAR_TYPES
from tenure.replicated._digest import is_cache
from tenure.replicated._fields import AS_LIST, PICKLING_METHODS, fields_of, layout_of, name_of

IMMUTABLE_TYPES = SCALAR_TYPES | {datetime, time, uuid.UUID, object, sentinel}
NAMED_TYPES = (type, types.FunctionType, types.ModuleType, enum.Enum)
PICKLING_HOOKS = frozenset({*PICKLING_METHODS, "__new__", "__getattr__", "__getattribute__", "__del__"})
CONSTRUCTORS = frozenset({"__init__", "__post_init__", "__attrs_post_init__", "__setstate__"})
GENERATED_METHODS = frozenset({"__setattr__", "__delattr__", "__hash__"})
BACK_DOORS = frozenset({"__setattr__", "__dict__", "vars"})  # how a method gets around a frozen class
DISALLOW_INSTANTIATION = 1 << 7  # Py_TPFLAGS_DISALLOW_INSTANTIATION
BASE_MODEL = ("pydantic.main", "BaseModel")
LIBRARY_BASES = ("builtins", "typing")


def is_shared_class(cls: type) -> bool:
    """Whether instances are passed by reference, because they are scalars or have a name."""
    return cls in IMMUTABLE_TYPES or issubclass(cls, NAMED_TYPES)


def plan_of(cls: Any) -> CopyPlan:
    """Return the plan for a class that is not one of the built-in containers."""
    try:
        return inspect_class(cls)
    except Exception as error:  # a metaclass or a descriptor can raise anything, and pickle may still cope
        if is_from_signal_handler(error):
            raise
        return CopyPlan()


def inspect_class(cls: Any) -> CopyPlan:
    if is_shared_class(cls):
        return CopyPlan(is_shared=True)
    if issubclass(cls, tuple):
        is_named_tuple = hasattr(cls, "_fields") and not cls.__dictoffset__
        is_usual = is_named_tuple and not hooks_of(cls, below=tuple) - {"__new__"}
        return CopyPlan(is_frozen=is_usual, is_plain=is_usual)
    slots = tuple(copyreg._slotnames(cls))  # type: ignore[attr-defined]
    if cls.__basicsize__ != object.__basicsize__ + len(slots) * tuple.__itemsize__:  # a compiled base has more data
        return CopyPlan()
    has_replaced_slots = any(not inspect.ismemberdescriptor(getattr(cls, name, None)) for name in slots)
    if has_replaced_slots or cls.__flags__ & DISALLOW_INSTANTIATION:
        return CopyPlan()
    hooks = hooks_of(cls, below=object)
    if (layout_of(cls) or ("",))[0] == AS_LIST:  # the hooks that dataclasses add to a frozen class with slots
        hooks -= {"__getstate__", "__setstate__"}
    is_plain, has_dict = not hooks and cls not in copyreg.dispatch_table, bool(cls.__dictoffset__)
    return CopyPlan(is_frozen=is_frozen(cls), is_plain=is_plain, has_dict=has_dict, slots=slots)


def hooks_of(cls: type, *, below: type) -> set[str]:
    """Return the methods through which `cls` takes part in its own pickling, apart from those that `below` has."""
    # The hooks of pydantic's `BaseModel` only store and restore its attributes.
    bases = [base for base in cls.__mro__ if base not in below.__mro__ and name_of(base) != BASE_MODEL]
    return {name for base in bases for name in PICKLING_HOOKS & vars(base).keys()}


def is_frozen(cls: Any) -> bool:
    """Whether neither a caller nor the class's own methods can rebind the attributes of an instance.

    A frozen pydantic model does not qualify, since it accepts any attribute whose name begins with an underscore.
    """
    if (parameters := vars(cls).get("__dataclass_params__")) is not None:  # a plain subclass accepts new attributes
        refuses_changes = parameters.frozen
    else:
        refuses_changes = hasattr(cls, "__attrs_attrs__") and cls.__setattr__.__name__ == "_frozen_setattrs"
    if not refuses_changes or layout_of(cls) is None:
        return False
    fields = {field.name for field in fields_of(cls) or ()}
    bases = [base for base in cls.__mro__ if base.__module__ not in LIBRARY_BASES]
    assigned = {name for base in bases for name in vars(base).get("__static_attributes__", ())}
    has_private_attributes = not assigned <= fields or any(name.startswith("_") for name in fields)
    harmless = CONSTRUCTORS | GENERATED_METHODS
    members = (member for base in bases for name, member in vars(base).items() if name not in harmless)
    return not (has_private_attributes or any(map(changes_instance, members)))


def changes_instance(member: object) -> bool:
    """Whether a member of a frozen class may store something in an instance, as a cache does."""
    if is_cache(member):
        return True
    if isinstance(get := getattr(type(member), "__get__", None), types.FunctionType) and changes_instance(get):
        return True
    function = member.fget if isinstance(member, property) else member
    if not isinstance(function, types.FunctionType):
        return False
    code = getattr(inspect.unwrap(function), "__code__", function.__code__)
    if code.co_name == "__getattr__":  # attrs implements cached properties with it
        return True
    return not BACK_DOORS.isdisjoint(code.co_names + function.__code__.co_names)  # a decorator may be the cache
