"""Finds the fields of a pydantic model and their key names, and takes type hints apart."""

import contextlib
import dataclasses
from annotationlib import Format, call_evaluate_function
from types import UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, cast, get_args, get_origin, get_type_hints, is_typeddict

from tenure._services.models.unresolved import without_undefined_names

MAX_HINTS = 2000  # a generic alias that refers to itself with other arguments has no end


def is_pydantic(model: object) -> bool:
    """Whether `model` is a pydantic model or a pydantic dataclass."""
    return isinstance(model, type) and hasattr(model, "__pydantic_validator__")


def is_model(kind: object) -> bool:
    """Whether `kind` is a dataclass or a pydantic model."""
    return isinstance(kind, type) and (dataclasses.is_dataclass(kind) or is_pydantic(kind))


def field_names_of(kind: type) -> list[str]:
    """Return the fields of a dataclass or pydantic model. Other classes have none."""
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    return list(pydantic_fields_of(kind)) if is_pydantic(kind) else []


def pydantic_fields_of(model: Any) -> dict[str, Any]:
    """Return the fields of a pydantic model or pydantic dataclass by name; an empty dictionary for any other class."""
    # `BaseModel` itself is incomplete too, but has no fields, and must be left alone.
    if not getattr(model, "__pydantic_complete__", True) and is_pydantic(model) and declared_fields_of(model):
        resolve_forward_references(model)
    return declared_fields_of(model)


def declared_fields_of(model: Any) -> dict[str, Any]:
    return getattr(model, "model_fields", None) or getattr(model, "__pydantic_fields__", {})


def resolve_forward_references(model: Any) -> None:
    """Have pydantic resolve the classes that were defined after `model`, as it would when it creates an instance."""
    if dataclasses.is_dataclass(model):
        from pydantic.dataclasses import rebuild_dataclass

        rebuild_dataclass(cast("Any", model), raise_errors=False)
    else:
        model.model_rebuild(raise_errors=False)


def field_keys(name: str, field: Any) -> list[str]:
    """Return a pydantic field's string aliases for validation, followed by its name."""
    alias = field.validation_alias
    return [*(choice for choice in getattr(alias, "choices", [alias]) if isinstance(choice, str)), name]


def first_field_key(name: str, field: Any) -> str:
    """Return the first key under which pydantic looks for a field: the field's first string alias, or its name."""
    return field_keys(name, field)[0]


def may_read(model: Any, key: str) -> bool:
    """Whether a pydantic model reads `key`. A model that ignores extra keys reads only its field names and aliases."""
    if minds_extra_keys(model):
        return True
    return any(key in keys_read_for(name, field) for name, field in pydantic_fields_of(model).items())


def minds_extra_keys(model: Any) -> bool:
    """Whether a pydantic model keeps or rejects the keys that belong to no field."""
    config = getattr(model, "model_config", None) or getattr(model, "__pydantic_config__", {})
    return config.get("extra") in ("allow", "forbid")


def keys_read_for(name: str, field: Any) -> frozenset[str]:
    """Return the keys from which a pydantic field may take its value."""
    aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
    return frozenset({name, *(getattr(alias, "path", [alias])[0] for alias in aliases if alias is not None)})


def allowed_types(hint: Any, *, is_strict: bool = False) -> list[Any]:
    """Return the types that `hint` allows, flattening unions and unwrapping `Annotated`, `NewType` and type aliases.

    An undefined name in an alias raises `NameError` if `is_strict` is true, and otherwise counts as `Any`.
    """
    if get_origin(hint) is Annotated:
        return allowed_types(get_args(hint)[0], is_strict=is_strict)
    if get_origin(hint) in (Union, UnionType):
        return [alternative for member in get_args(hint) for alternative in allowed_types(member, is_strict=is_strict)]
    try:
        inner = getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None)  # `NewType`, `type X = ...`
    except NameError:
        if is_strict:
            raise
        inner = without_undefined_names(call_evaluate_function(hint.evaluate_value, Format.FORWARDREF), [])
    if inner is None:
        return [hint]
    return allowed_types(with_arguments(inner, hint), is_strict=is_strict)


def with_arguments(value: Any, alias: Any) -> Any:
    """Return the value of a type alias, with its parameters replaced if the alias is subscripted, as in `X[int]`."""
    arguments = dict(zip(getattr(get_origin(alias), "__type_params__", ()), get_args(alias), strict=False))
    if isinstance(value, TypeVar):
        return arguments.get(value, value)
    if arguments and (parameters := getattr(value, "__parameters__", ())):
        with contextlib.suppress(TypeError):  # for example, a variadic parameter
            return value[tuple(arguments.get(parameter, parameter) for parameter in parameters)]
    return value


def resolve_hint(hint: Any, variables: dict[str, Any], undefined: list[str]) -> Any:
    """Evaluate the strings in `hint`. A name that is not defined becomes `Any`, and is added to `undefined`."""
    holder = type("Holder", (), {"__annotations__": {"hint": hint}})
    resolved = get_type_hints(holder, variables, include_extras=True, format=Format.FORWARDREF)["hint"]
    return without_undefined_names(resolved, undefined)


def field_types_of(kind: Any) -> dict[str, Any]:
    """Return the hint of each field of a model, named tuple or `TypedDict`. Other classes have no fields."""
    if is_pydantic(kind):
        return {name: field.annotation for name, field in pydantic_fields_of(kind).items()}
    if not (dataclasses.is_dataclass(kind) or is_typeddict(kind) or is_named_tuple(kind)):
        return {}
    declared = get_type_hints(kind, format=Format.FORWARDREF)
    hints = {name: without_undefined_names(hint, []) for name, hint in declared.items()}
    if dataclasses.is_dataclass(kind):
        return {field.name: hints[field.name] for field in dataclasses.fields(kind)}
    return {name: hints.get(name, Any) for name in getattr(kind, "_fields", hints)}


def is_named_tuple(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields")


def types_in(hint: Any) -> list[Any]:
    """Return every type that `hint` reaches through arguments, aliases and fields, each once and in a stable order."""
    found: dict[int, Any] = {}
    seen, pending = list[Any](), [hint]
    while pending and len(seen) < MAX_HINTS:
        if (current := pending.pop()) in seen:
            continue
        seen.append(current)
        for alternative in allowed_types(current):
            kind, arguments = get_origin(alternative) or alternative, get_args(alternative)
            if kind is Literal:
                pending += map(type, arguments)
            else:
                pending += [*arguments, *(field_types_of(kind).values() if id(kind) not in found else ())]
                found[id(kind)] = kind
    return list(found.values())
