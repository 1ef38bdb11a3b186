"""Builds a dataclass or pydantic model from the keys under a prefix, with one key per field.

Values are parsed as JSON. If the result does not fit the field, the value is treated as plain text, so that operators
need not quote strings. Text is UTF-8 unless it has a byte order mark. Error messages mention keys but never values,
which may be secrets.
"""

import codecs
import contextlib
import dataclasses
import inspect
import json
import operator
import re
import sys
from collections import abc
from enum import Enum, Flag
from functools import partial, reduce
from types import GenericAlias, NoneType, UnionType
from typing import Annotated, Any, Literal, NewType, TypeAliasType, Union, get_args, get_origin, get_type_hints
lazy from collections.abc import Callable, Mapping, Set

from tenure._process.signals import is_from_signal_handler
from tenure._services.settings.hints import allowed_types, is_pydantic, keys_read_for, may_read, pydantic_fields_of
from tenure._services.settings.schemas import Number, Schema
from tenure._services.settings.text_types import TEXT_TYPES
from tenure._services.settings.withholding import problems_in, secrets_in, without_quotes
from tenure.errors import InvalidArgument
from tenure.machine import text_of

type Converter = Callable[[Any], Any]  # from parsed JSON to a field's type; raises ValueError

COLLECTIONS = {list: list, set: set, frozenset: frozenset, tuple: tuple, abc.Sequence: tuple}
ENCODINGS = {  # UTF-32 comes first, since its little-endian BOM starts with UTF-16's
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
SCALARS = (bool, int, float, str, NoneType)
MAX_NESTING = 50  # a generic alias that refers to itself with other arguments has no end
INTEGER_KEY_PATTERN = re.compile("0|-?[1-9][0-9]*")
MODEL_ERROR = "model: expected a dataclass or a pydantic 2 model class"
NOT_TEXT_ERROR = "expected text in UTF-8, or in UTF-16 or UTF-32 with a byte order mark"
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

# Preload these codecs, which `as_text` and `json.loads` would otherwise import in a helper thread. A child forked
# during that import would inherit the import lock, and its settings would never update again.
for encoding in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"):
    codecs.lookup(encoding)


class Unusable(bytes):
    """Takes the place of a field's stored value if there is one, but not as a string in the field's key."""

    __slots__ = ()

    @classmethod
    def because(cls, reason: str) -> Unusable:
        """Return a value that every model rejects with the message `reason`."""
        return cls(reason, "utf-8")


COLLECTION = Unusable.because(
    "the key holds a Redis list, set, hash or other collection: delete it, and store JSON instead"
)


class Unfit(ValueError):
    """Raised when stored values do not fit the model.

    Attributes:
        fields: an error message for each invalid field. Empty if only model-level validation failed.
    """

    def __init__(self, fields: dict[str, str], whole: str = "") -> None:
        super().__init__("; ".join([*(f"{name}: {text}" for name, text in fields.items()), *filter(None, [whole])]))
        self.fields = fields


def unfit_from(error: Exception, secrets: Mapping[str, bytes]) -> Unfit:
    """Describe what a converter or a model's own validation has raised, without quoting the stored `secrets`."""
    if isinstance(error, Unfit):
        return error
    pydantic = sys.modules.get("pydantic_core")
    if pydantic is None or not isinstance(error, pydantic.ValidationError):
        return Unfit({}, without_quotes(text_of(error) or type(error).__name__, secrets, error))
    problems = problems_in(error, secrets)
    return Unfit(errors_by_field(problems), "; ".join(problem["msg"] for problem in problems if not problem["loc"]))


def errors_by_field(problems: list[Any]) -> dict[str, str]:
    """Return a message for each field that pydantic's `problems` name."""
    return {
        str(problem["loc"][0]): ": ".join([*map(str, problem["loc"][1:]), problem["msg"]])
        for problem in problems
        if problem["loc"]
    }


class ModelBuilder:
    """Builds model instances from a mapping of field names to stored values.

    Attributes:
        names: the keys that the model reads, without the prefix; None if the model may read any key.
        keys: for each field that takes a stored value, the keys from which it may come.
    """

    def __init__(self, model: object) -> None:
        self.names: frozenset[str] | None
        self._build: Callable[[Mapping[str, bytes]], Any]
        if isinstance(model, type) and is_pydantic(model):
            from pydantic import TypeAdapter

            self._build = partial(build_pydantic, model, Schema(model), TypeAdapter(model).validate_json)
            self.names = None  # aliases and validators may use any key
            fields = pydantic_fields_of(model)
            self.keys = {name: keys_read_for(name, field) for name, field in fields.items() if field.init is not False}
        elif isinstance(model, type) and dataclasses.is_dataclass(model):
            converters = {
                name: partial(convert_stored_value, convert) for name, convert in field_converters(model, ()).items()
            }
            self._build = partial(build_dataclass, model, converters)
            self.names = frozenset(converters)
            fields = {field.name: field for field in dataclasses.fields(model)}
            self.keys = {name: frozenset({name}) for name in converters}
        else:
            raise InvalidArgument(MODEL_ERROR, field="model")
        self._fields = fields

    def build(self, values: Mapping[str, bytes]) -> Any:
        """Build a model instance from `values`. Raises `Unfit` if they are invalid."""
        if unusable := {name: value.decode() for name, value in values.items() if isinstance(value, Unusable)}:
            raise Unfit(unusable)
        try:
            return self._build(values)
        except Unfit:
            raise
        except Exception as error:  # the model's own validation may raise anything
            if is_from_signal_handler(error):
                raise
            raise Unfit({}, text_of(error) or type(error).__name__) from error

    def build_leniently(
        self, stored: Mapping[str, bytes], valid: Mapping[str, bytes]
    ) -> tuple[Any, dict[str, bytes], dict[str, str]]:
        """Build an instance from `stored`. A bad value falls back to its entry in `valid`, or to the field's default.

        Returns the instance, the values used, and the errors for the rejected values. Raises `Unfit` if the model is
        invalid even with the replacements.
        """
        values = dict(stored)
        errors: dict[str, str] = {}
        while True:
            try:
                return self.build(values), values, errors
            except Unfit as unfit:
                if not unfit.fields or errors.keys() & unfit.fields.keys():
                    raise Unfit(unfit.fields | errors, "" if unfit.fields else str(unfit)) from unfit
                errors |= unfit.fields
                values = {name: value for name, value in values.items() if name not in errors}
                values |= {name: valid[name] for name in errors if name in valid}

    def sound_fields(self, instance: Any, valid: Set[str], withheld: Set[str]) -> dict[str, Any]:
        """Return the fields of `instance` that owe nothing to the `withheld` keys. It was built from the `valid` keys.

        A field that the model has computed is left out, since it may depend on the default of any other field.
        """
        if instance is None:
            return {}
        sound = dict(getattr(instance, "model_extra", None) or {})
        for name, keys in self.keys.items():
            value, field = getattr(instance, name), self._fields[name]
            has_factory = callable(field.default_factory)
            is_default = (
                not getattr(field, "default_factory_takes_validated_data", False)
                if has_factory
                else value is field.default or value == field.default
            )
            if keys.isdisjoint(withheld) and (is_default or not keys.isdisjoint(valid)):
                sound[name] = value
        return sound


def parse_stored_value(value: bytes, number: type[float] = float) -> Any:
    """Parse a stored value as JSON, falling back to plain text. Raises `ValueError` if it is not valid text either."""
    try:
        return json.loads(value, parse_float=number)
    except ValueError, RecursionError:
        return as_text(value)


def as_text(value: bytes) -> str:
    try:
        return value.decode(next((name for mark, name in ENCODINGS.items() if value.startswith(mark)), "utf-8-sig"))
    except UnicodeDecodeError:
        raise ValueError(NOT_TEXT_ERROR) from None


def build_pydantic(
    model: type, schema: Schema, validate_json: Callable[[str], Any], values: Mapping[str, bytes]
) -> Any:
    """Build a pydantic model from stored values, or raise `Unfit`. A rejected value is tried again as plain text.

    The values are validated as JSON, because in that mode even strict models accept dates and sets.
    """
    from pydantic import ValidationError

    decoded = {}
    for name, value in values.items():
        with contextlib.suppress(ValueError):
            decoded[name] = parse_for_pydantic(value)
    if not_text := [name for name in values if name not in decoded and may_read(model, name)]:
        raise Unfit(dict.fromkeys(not_text, NOT_TEXT_ERROR))
    fields = schema.with_decimals([schema.root], decoded)
    first_errors: dict[str, str] = {}
    while True:
        try:
            return validate_json(json.dumps(fields))
        except ValidationError as error:
            problems = problems_in(error, secrets_in(model, schema, values), schema)
        except Exception as error:  # a validator may raise anything
            if is_from_signal_handler(error) or not (secrets := secrets_in(model, schema, values)):
                raise
            problems = [{"loc": (), "msg": str(unfit_from(error, secrets))}]  # unlike `raise from`, drops the error
        invalid = errors_by_field(problems)
        first_errors = invalid | first_errors
        as_texts = {}
        for name in invalid:
            if not isinstance(fields.get(name, ""), str):
                with contextlib.suppress(ValueError):  # `json` accepts UTF-16 without a BOM, but `as_text` does not
                    as_texts[name] = as_text(values[name])
        if not as_texts:
            raise Unfit(
                {name: with_syntax_error(first_errors[name], values.get(name, b"")) for name in invalid},
                "; ".join(problem["msg"] for problem in problems if not problem["loc"]),
            )
        fields |= as_texts


def parse_for_pydantic(value: bytes) -> Any:
    """Parse a stored value as JSON, or return it as text if Python's parser or pydantic's refuses it.

    Pydantic rejects some JSON that Python accepts. If that happened during validation, the error would name no field.
    """
    from pydantic_core import from_json

    try:
        from_json(json.dumps([decoded := parse_stored_value(value, Number)]))
    except ValueError, RecursionError:
        return as_text(value)
    return decoded


def convert_stored_value(convert: Converter, value: bytes) -> Any:
    """Convert a stored value to its field's type, trying JSON first and then plain text.

    For example, `1.10` parses as a JSON number, but a `str` field should receive the string "1.10".
    """
    try:
        return convert(parse_stored_value(value))
    except ValueError as error:
        with contextlib.suppress(ValueError):
            return convert(as_text(value))
        raise ValueError(with_syntax_error(text_of(error), value)) from error


def with_syntax_error(reason: str, value: bytes) -> str:
    """Add the syntax error to `reason` if the value begins like a JSON list or object, but is not valid JSON.

    Such a value is converted as plain text, so `reason` alone would only complain about its type.
    """
    try:
        if (text := as_text(value)).lstrip().startswith(("[", "{")):
            json.loads(text)
    except json.JSONDecodeError as error:
        return f"{reason} (the value is not valid JSON: {error})"
    except ValueError, RecursionError:
        pass
    return reason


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


def field_converters(model: type, outer: tuple[Any, ...]) -> dict[str, Converter]:
    """Return a converter for each field of a dataclass. `outer` lists the enclosing dataclasses and aliases."""
    try:
        hints = get_type_hints(model)
    except NameError as error:
        raise InvalidArgument(f"model: cannot resolve the types of {model.__name__}: {error}", field="model") from None
    return {
        field.name: build_converter(hints[field.name], (*outer, model))
        for field in dataclasses.fields(model)
        if field.init
    }


def build_converter(hint: Any, outer: tuple[Any, ...]) -> Converter:
    """Return the function that converts parsed JSON to the type `hint`.

    An unsupported type raises `InvalidArgument` now, rather than when the field first gets a stored value.
    """
    kind, arguments = get_origin(hint) or hint, get_args(hint)
    if kind is Annotated or isinstance(kind, NewType | TypeAliasType):
        return build_converter(named_type(hint, outer), (hint, *outer))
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
        return partial(convert_union, [build_converter(member, outer) for member in arguments])
    if kind in COLLECTIONS and (kind is not tuple or not arguments or arguments[1:] == (...,)):
        item = build_converter(arguments[0] if arguments else Any, outer)
        return partial(convert_collection, COLLECTIONS[kind], item, arguments[0] if arguments else None)
    if kind is tuple:
        return partial(convert_tuple, [build_converter(member, outer) for member in arguments])
    if kind is frozendict:
        convert = build_converter(GenericAlias(dict, arguments) if arguments else dict, outer)
        return lambda value: frozendict(convert(value))
    if kind in (dict, abc.Mapping) and arguments:
        arguments = (named_type(arguments[0], outer), *arguments[1:])
    if kind in (dict, abc.Mapping) and arguments[:1] in ((), (str,)):
        item = build_converter(arguments[1] if arguments else Any, outer)
        return lambda value: {name: item(member) for name, member in expect_type(dict, value).items()}
    if kind in (dict, abc.Mapping) and is_key_type(arguments[0]):
        key, item = (build_converter(member, outer) for member in arguments)
        return partial(convert_mapping, integer_key if arguments[0] is int else partial(convert_key, key), item)
    if isinstance(kind, type) and dataclasses.is_dataclass(kind) and kind not in outer:
        return dataclass_converter(kind, field_converters(kind, outer))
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
