"""Decides what counts as an object's value when members compare their states. `_core/graph_digest.pyx` does the walk.

The value is what pickle would store, without what may differ between members that behave alike: cached properties,
attributes that have their default, pydantic's record of the fields that were set, the memory layout of arrays, and the
insides of Python's iterators.
"""

import collections
import collections.abc
import contextlib
import copyreg
import datetime
import decimal
import enum
import functools
import itertools
import sys
import types
import zlib
from array import ArrayType
from dataclasses import MISSING
from typing import Any
lazy from collections.abc import Callable, Iterable

from tenure._core.graph_digest import GraphDigest
from tenure.replicated._fields import PICKLING_METHODS, fields_of, is_model, layout_of, name_of
from tenure.replicated._new_fields import field_names
from tenure.replicated._pickling import ATOMS, Reducers
from tenure.replicated._stored_iterators import StoredIterator

type ValueFunction = Callable[[Any], Any]

DIGEST_VERSION = 2  # members with different versions are not compared
# The digests and layouts must fit in the smallest message, of about 8 KiB.
MAX_NAMES, MAX_NAME_BYTES, OTHER_NAMES = 64, 80, "(further attributes)"
MAX_LAYOUTS = 128
MAX_SET_ITEMS = 1 << 24  # a user's set with more items is assumed to compute them, as from a range
ITEM_S, BYTE_S = 1e-6, 2e-9  # roughly how long it takes to convert an item of a container, and to reorder a byte

NAMED = (type, types.FunctionType)
PLAIN_MAPPINGS = (collections.defaultdict, collections.OrderedDict, collections.Counter)
QUICK_SEQUENCES = (str, bytes, bytearray, range, list, tuple, ArrayType, collections.deque)
EMPTY_FACTORIES = (list, dict, set, frozenset, tuple)
IMMUTABLE = (*ATOMS, tuple, frozenset, frozendict, enum.Enum, decimal.Decimal, datetime.date, datetime.timedelta)


def digests_of(
    owner: object, attributes: dict[str, Any], pause: Callable[..., None]
) -> tuple[dict[str, int], dict[int, int]]:
    """Return the digest of each of these attributes of `owner`, and the layouts of the classes in them.

    Calls `pause` periodically. Before a step that may be long, it is given an estimate in seconds.
    """
    layouts: dict[int, int] = {}

    def describe(cls: type) -> tuple[str, ValueFunction, dict[str, object]]:
        if cls is type(owner):
            return "", lambda value: () if value is owner else vars(value), {}
        if changes_when_loaded(cls):
            return "iterator", lambda _: (), {}
        if (names := field_names(cls)) is not None or (names := assigned_names(cls)):
            layouts[checksum(name_of(cls))] = checksum(sorted(names))
        value_of = value_function(cls)
        if (estimate := conversion_estimate(cls)) is not None:
            value_of = functools.partial(convert_in_time, value_of, estimate)
        return "" if issubclass(cls, type) else cls.__qualname__, value_of, defaults_of(cls)

    def convert_in_time(value_of: ValueFunction, estimate: Callable[[Any], float], value: object) -> Any:
        if (step_s := estimate(value)) > 1000 * ITEM_S:
            pause(step_s)
        return value_of(value)

    digest, digests = GraphDigest(describe, pause), collections.Counter[str]()
    for name in sorted(attributes):
        if not is_cache(getattr(type(owner), name, None)):
            is_listed = len(digests) < MAX_NAMES and len(name.encode(errors="replace")) <= MAX_NAME_BYTES
            digests[name if is_listed else OTHER_NAMES] += digest.of((name, attributes[name]))
    return dict(digests), dict(sorted(layouts.items())[:MAX_LAYOUTS])


def assigned_names(cls: type) -> tuple[str, ...]:
    """Return the attributes that a plain class assigns, and the names and strings in its `__setstate__`."""
    names = {name for base in cls.__mro__ for name in vars(base).get("__static_attributes__", ())}
    if isinstance(set_state := getattr(cls, "__setstate__", None), types.FunctionType):
        code = set_state.__code__
        names.update(code.co_names, (text for text in code.co_consts if type(text) is str and text.isidentifier()))
    return tuple(names)


def checksum(names: Iterable[str]) -> int:
    return zlib.crc32(repr(list(names)).encode()) >> 1  # pickle stores 31 bits in less space


def changes_when_loaded(cls: type) -> bool:
    """Whether `cls` is one of Python's iterators, which come back from a pickle with another type or other parts."""
    is_pythons = cls.__module__ in ("builtins", "itertools") or issubclass(cls, StoredIterator)
    return is_pythons and hasattr(cls, "__next__") and cls is not itertools.count


def is_cache(class_attribute: object) -> bool:
    return type(class_attribute).__name__ == "cached_property"


@functools.lru_cache(maxsize=1024)
def value_function(cls: Any) -> ValueFunction:
    """Return a function that turns an instance into a tuple, a dict or an unordered collection."""
    if issubclass(cls, NAMED):
        return lambda value: (value.__qualname__,)
    if cls in PLAIN_MAPPINGS or issubclass(cls, set | frozenset):
        return lambda value: value
    if is_array(cls):
        return value_of_array
    if is_model(cls) and layout_of(cls):
        return value_of_model
    is_plain = all(getattr(cls, name, None) is getattr(object, name, None) for name in PICKLING_METHODS)
    if issubclass(cls, collections.abc.Set) and not is_plain:  # its pickle may list the items in their own order
        return lambda value: value if length_of(value) <= MAX_SET_ITEMS else reduced_value(Reducers()[cls], value)
    has_slots = any(vars(base).get("__slots__") for base in cls.__mro__)
    is_compiled = any(isinstance(vars(base).get("__new__"), types.BuiltinFunctionType) for base in cls.__mro__[:-1])
    if is_plain and cls.__dictoffset__ and not (has_slots or is_compiled or cls in copyreg.dispatch_table):
        return vars
    if layout_of(cls) and not is_compiled and not cls.__dictoffset__:
        return functools.partial(value_of_fields, [field.name for field in fields_of(cls) or ()])
    return functools.partial(reduced_value, Reducers()[cls])


def conversion_estimate(cls: Any) -> Callable[[Any], float] | None:
    """If `value_function` converts all items of an instance at once, return a function that estimates the seconds."""
    if is_array(cls):
        return estimate_for_array
    is_container = issubclass(cls, collections.abc.Mapping | collections.abc.Sequence)
    if not is_container or cls in PLAIN_MAPPINGS or issubclass(cls, QUICK_SEQUENCES) or value_function(cls) is vars:
        return None
    return lambda value: ITEM_S * length_of(value)


def length_of(container: Any) -> int:
    with contextlib.suppress(OverflowError):
        return len(container)
    return sys.maxsize


def is_array(cls: type) -> bool:
    return (cls.__module__, cls.__name__) == ("numpy", "ndarray")


def has_pointers_or_padding(dtype: Any) -> bool:
    return dtype.kind in "OVT" or dtype.char in "gG"


def estimate_for_array(array: Any) -> float:
    if has_pointers_or_padding(array.dtype):
        return float(ITEM_S * array.size)
    return 0.0 if array.flags.c_contiguous and array.dtype.isnative else float(BYTE_S * array.nbytes)


def value_of_array(array: Any) -> tuple[object, ...]:
    if not array.dtype.isnative:  # some of these come back from a pickle in the machine's byte order
        array = array.astype(array.dtype.newbyteorder("="))
    if has_pointers_or_padding(array.dtype):
        return str(array.dtype), array.shape, array.astype(complex if array.dtype.char in "gG" else object).tolist()
    return str(array.dtype), array.shape, array.ravel().view("u1").data


def value_of_model(model: Any) -> Any:
    extra, private = model.__pydantic_extra__, model.__pydantic_private__
    return vars(model) | (extra or {}) | (private or {}) if extra or private else vars(model)


def value_of_fields(names: list[str], value: object) -> dict[str, Any]:
    return {name: item for name in names if (item := getattr(value, name, MISSING)) is not MISSING}


def reduced_value(reduce: ValueFunction, value: object) -> Any:
    if isinstance(parts := reduce(value), str):
        return (parts,)
    if len(parts) == 2:
        return (parts[1],)
    _, arguments, state, items, pairs = (*parts, None, None)[:5]
    if type(state) is tuple and len(state) == 2 and type(state[1]) is dict and isinstance(state[0], dict | None):
        state = (state[0] or {}) | state[1]  # the attributes in `__dict__` and in slots
    named = state if type(state) is dict else {} if state is None else {"": state}
    return {**named, (0,): arguments, (1,): items and list(items), (2,): pairs and dict(pairs)}


@functools.lru_cache(maxsize=1024)
def defaults_of(cls: type) -> dict[str, object]:
    """Map each attribute to its default, or to `NotImplemented` if it is a cache."""
    if issubclass(cls, (*NAMED, *IMMUTABLE)) or cls in PLAIN_MAPPINGS:
        return {}
    body = {name: value for base in reversed(cls.__mro__) for name, value in vars(base).items() if name[:2] != "__"}
    defaults = {name: value for name, value in body.items() if issubclass(type(value), IMMUTABLE)}
    for field in fields_of(cls) or ():
        if field.default is not MISSING and issubclass(type(field.default), IMMUTABLE):
            defaults[field.name] = field.default
        elif field.factory in EMPTY_FACTORIES:
            defaults[field.name] = field.factory()
    if hasattr(cls, "__attrs_attrs__"):
        defaults["_attrs_cached_hash"] = NotImplemented
    return defaults | {name: NotImplemented for name, value in body.items() if is_cache(value)}
