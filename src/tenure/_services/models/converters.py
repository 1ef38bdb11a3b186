"""Converts parsed JSON to the type that a hint declares. Error messages never quote a value, which may be secret."""

import dataclasses
import inspect
import operator
import re
from collections import abc
from enum import Enum, Flag
from functools import partial, reduce
from types import GenericAlias, NoneType, UnionType
from typing import Annotated, Any, Literal, NewType, TypeAliasType, Union, get_args, get_origin, get_type_hints
lazy from collections.abc import Callable, Mapping

from tenure._services.models.hints import allowed_types
from tenure._services.models.text_types import TEXT_TYPES
from tenure.errors import InvalidArgument
from tenure.machine import text_of

type Converter = Callable[[Any], Any]  # from parsed JSON to a field's type; raises ValueError
type Builder = Callable[[Any, tuple[Any, ...]], Converter]  # takes the first two arguments of `build_converter`

COLLECTIONS = {list: list, set: set, frozenset: frozenset, tuple: tuple, abc.Sequence: tuple}
SCALARS = (bool, int, float, str, NoneType)
MAX_NESTING = 50  # a generic alias that refers to itself with other arguments has no end
INTEGER_KEY_PATTERN = re.compile("0|-?[1-9][0-9]*")
MODEL_ERROR = "model: expected a dataclass or a pydantic 2 model class"
CONVERTER_SOURCE = """
def convert(values):
    try:
        if type(values) is not dict: raise ValueError
        {steps}
    except (KeyError, ValueError, OverflowError):
        pass
    else:
        return model({arguments})
    return build(values)
"""


class Unfit(ValueError):
    """Raised when stored values do not fit the model.

    Attributes:
        fields: an error message for each invalid field. Empty if only model-level validation failed.
    """

    def __init__(self, fields: dict[str, str], whole: str = "") -> None:
        super().__init__("; ".join([*(f"{name}: {text}" for name, text in fields.items()), *filter(None, [whole])]))
        self.fields = fields


def build_dataclass(model: type, converters: Mapping[str, Converter], values: Any) -> Any:
    """Build a dataclass from a dictionary of values, or raise `Unfit`.

    Unknown names are ignored, since during a deployment they may belong to the next version of the model.
    """
    expect_type(dict, values)
    arguments, wrong = {}, {}
    for field in dataclasses.fields(model):
        if field.init and field.name in values:
            try:
                arguments[field.name] = converters[field.name](values[field.name])
            except (ValueError, OverflowError) as error:
                wrong[field.name] = text_of(error)
        elif is_required(field):
            wrong[field.name] = "the value is missing and has no default"
    if wrong:
        raise Unfit(wrong)
    return model(**arguments)


def dataclass_converter(model: type, converters: Mapping[str, Converter]) -> Converter:
    """Return a function that does what `build_dataclass` does, but faster if the values fit.

    Like a dataclass's own methods, it is generated, since a loop over the fields would take as long as the constructor.
    """
    build = partial(build_dataclass, model, converters)
    parameters, hints = inspect.signature(model, follow_wrapped=False).parameters, get_type_hints(model)
    if parameters.keys() != converters.keys():  # it has an `InitVar`, or a constructor of its own
        return build
    required = {field.name for field in dataclasses.fields(model) if is_required(field)}
    scope: dict[str, Any] = {"model": model, "build": build}
    steps, arguments = [], []
    for number, (name, parameter) in enumerate(parameters.items()):
        value, exact_type = f"value{number}", hints[name] if hints[name] in SCALARS else None
        scope |= {f"{value}_type": exact_type, f"{value}_from": converters[name], f"{value}_default": parameter.default}
        step = f"if type({value} := values[{name!r}]) is not {value}_type: {value} = {value}_from({value})"
        if name in required or parameter.default is parameter.empty:
            steps.append(step)
        else:
            steps += [f"if {name!r} not in values: {value} = {value}_default", f"el{step}"]
        arguments.append(f"{name}={value}" if parameter.kind is parameter.KEYWORD_ONLY else value)
    exec(CONVERTER_SOURCE.format(steps="\n        ".join(steps), arguments=", ".join(arguments)), scope)
    convert: Converter = scope.pop("convert")
    return convert


def is_required(field: dataclasses.Field[Any]) -> bool:
    return field.init and field.default is field.default_factory is dataclasses.MISSING


def field_converters(model: type, outer: tuple[Any, ...], build: Builder) -> dict[str, Converter]:
    """Return a converter for each field of a dataclass. `outer` lists the enclosing dataclasses and aliases."""
    try:
        hints = get_type_hints(model)
    except NameError as error:
        raise InvalidArgument(f"model: cannot resolve the types of {model.__name__}: {error}", field="model") from None
    return {field.name: build(hints[field.name], (*outer, model)) for field in dataclasses.fields(model) if field.init}


def build_converter(hint: Any, outer: tuple[Any, ...], build: Builder | None = None) -> Converter:
    """Return the function that converts parsed JSON to the type `hint`.

    An unsupported type raises `InvalidArgument` now, rather than when the field first gets a stored value.
    `build` makes the converters for the parts of `hint`, so that a caller can support further types.
    """
    build = build or build_converter
    kind, arguments = get_origin(hint) or hint, get_args(hint)
    if kind is Annotated or isinstance(kind, NewType | TypeAliasType):
        return build(named_type(hint, outer), (hint, *outer))
    if kind is Any or kind is object:
        return lambda value: value
    if kind in SCALARS:
        return partial(expect_type, kind)
    if kind is Literal:
        return partial(convert_choice, [(member, member) for member in arguments])
    if isinstance(kind, type) and kind in TEXT_TYPES:
        return TEXT_TYPES[kind].convert
    if isinstance(kind, type) and issubclass(kind, Flag):
        return lambda value: kind(expect_flags(mask_of(kind), value))
    if isinstance(kind, type) and issubclass(kind, Enum):
        return partial(convert_choice, [(member.value, member) for member in kind])
    if kind in (Union, UnionType):
        return partial(convert_union, [build(member, outer) for member in arguments])
    if kind in COLLECTIONS and (kind is not tuple or not arguments or arguments[1:] == (...,)):
        item = build(arguments[0] if arguments else Any, outer)
        return partial(convert_collection, COLLECTIONS[kind], item, arguments[0] if arguments else None)
    if kind is tuple:
        return partial(convert_tuple, [build(member, outer) for member in arguments])
    if kind is frozendict:
        convert = build(GenericAlias(dict, arguments) if arguments else dict, outer)
        return lambda value: frozendict(convert(value))
    if kind in (dict, abc.Mapping) and arguments:
        arguments = (named_type(arguments[0], outer), *arguments[1:])
    if kind in (dict, abc.Mapping) and arguments[:1] in ((), (str,)):
        item = build(arguments[1] if arguments else Any, outer)
        return lambda value: {name: item(member) for name, member in expect_type(dict, value).items()}
    if kind in (dict, abc.Mapping) and is_key_type(arguments[0]):
        key, item = (build(member, outer) for member in arguments)
        return partial(convert_mapping, integer_key if arguments[0] is int else partial(convert_key, key), item)
    if isinstance(kind, type) and dataclasses.is_dataclass(kind) and kind not in outer:
        return dataclass_converter(kind, field_converters(kind, outer, build))
    raise unsupported_type(hint, outer)


def named_type(hint: Any, outer: tuple[Any, ...]) -> Any:
    """Return the type that a `type` alias, a `NewType` or `Annotated` stands for. Any other hint stands for itself."""
    if hint in outer or len(outer) > MAX_NESTING:
        raise unsupported_type(hint, outer)
    try:
        return reduce(operator.or_, allowed_types(hint, is_strict=True))
    except NameError as error:
        raise InvalidArgument(f"model: cannot resolve the type {hint}: {error}", field="model") from None
    except RecursionError:  # an alias that is one of its own alternatives
        raise unsupported_type(hint, outer) from None


def unsupported_type(hint: Any, outer: tuple[Any, ...]) -> InvalidArgument:
    model: Any = next(filter(dataclasses.is_dataclass, reversed(outer)), None)
    subject = f"the type {hint}" if model is None else f"{model.__name__} has a field of type {hint}, which"
    return InvalidArgument(f"model: {subject} is only supported in a pydantic model", field="model")


def convert_collection(collect: Converter, convert: Converter, item_type: object, value: Any) -> Any:
    """Convert a JSON list. Items that already have `item_type` need no conversion, which saves most of the time."""
    for item in value if type(value) is list else expect_type(list, value):
        if type(item) is not item_type:
            return collect(map(convert, value))
    return collect(value)


def convert_tuple(converters: list[Converter], value: Any) -> tuple[Any, ...]:
    """Convert a JSON list to a tuple that has one item for each of `converters`."""
    if len(expect_type(list, value)) != len(converters):
        raise ValueError(f"expected a list of {len(converters)} items")
    return tuple(map(operator.call, converters, value))


def mask_of(kind: type[Flag]) -> int:
    """Return all the bits that the members of a `Flag` define."""
    return reduce(operator.or_, (member.value for member in kind.__members__.values()), 0)


def expect_flags(mask: int, value: Any) -> Any:
    """Return `value` if it is an integer with no other bits than those of `mask`, or raise `ValueError`."""
    if expect_type(int, value) & ~mask or value < 0:
        raise ValueError(f"expected a combination of the bits of {mask}")
    return value


def is_key_type(hint: Any) -> bool:
    """Whether the keys of a JSON object, which are always text, can be converted to this type."""
    return isinstance(hint, type) and (hint is int or hint in TEXT_TYPES or issubclass(hint, Enum))


def convert_mapping(convert_name: Converter, convert_item: Converter, value: Any) -> dict[Any, Any]:
    """Convert the keys and the values of a JSON object."""
    return {convert_name(name): convert_item(item) for name, item in expect_type(dict, value).items()}


def convert_key(convert: Converter, name: str) -> Any:
    """Convert the key of a JSON object as text or, if that fails, as the integer that it spells."""
    try:
        return convert(name)
    except ValueError:
        if not INTEGER_KEY_PATTERN.fullmatch(name):
            raise
        return convert(int(name))


def integer_key(name: str) -> int:
    """Convert the key of a JSON object, which is always text, to an integer."""
    if not INTEGER_KEY_PATTERN.fullmatch(name):
        raise ValueError("expected only integers as keys")
    return int(name)


def expect_type(kind: type, value: Any) -> Any:
    """Return `value` if its type is exactly `kind`, or raise `ValueError`. An int is converted if `kind` is float."""
    if kind is float and type(value) is int:
        return float(value)
    if type(value) is not kind:
        raise ValueError(f"expected {'true or false' if kind is bool else kind.__name__}, not {type(value).__name__}")
    return value


def convert_choice(choices: list[tuple[Any, Any]], value: Any) -> Any:
    """Convert `value` to a `Literal` or enum member, using the (stored value, member) pairs in `choices`.

    Raises `ValueError` if there is no match.
    """
    for stored, result in choices:
        if type(stored) is type(value) and stored == value:
            return result
    raise ValueError(f"expected one of {[stored for stored, _ in choices]}")


def convert_union(converters: list[Converter], value: Any) -> Any:
    """Convert `value` for a union type, with the first converter that accepts it."""
    problems = []
    for convert in converters:
        try:
            return convert(value)
        except ValueError as error:
            problems.append(text_of(error))
    raise ValueError("; or ".join(problems))
