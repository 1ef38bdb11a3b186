"""Carries the fields that a model does not know from a stored record into its updated version.

During a rolling deployment, an older model updates records that a newer one has written. A field is *unknown* if it is
in the stored JSON, but not in the JSON that the model produces for the same record.

Unknown fields follow their object, wherever the update moves it. A new object inherits them only from an object of its
class that it replaces under the same name, or from an equal element of the same list. If a new element of a list may
be a changed copy of one with unknown fields, the update is refused: a guess would lose or misplace those fields.
"""

import dataclasses
import json
from collections import Counter
from collections.abc import Mapping, Set
from typing import Any

from tenure._services.models.converters import Unfit
from tenure._services.models.hints import field_keys, pydantic_fields_of

UNTRACEABLE_ERROR = (
    "an element has stored fields that this model does not know, and it is unclear which new element should get them: "
    "modify the element in place, use a model that knows all fields, or drop them by replacing the record with `set`"
)


@dataclasses.dataclass
class Origin:
    """A JSON object or list in the record as it was read.

    Attributes:
        value: the Python object; None if it cannot be identified.
        stored: its stored JSON.
        known: the model's JSON for it.
        unknown: its own unknown fields.
        parts: the objects and lists in it, by name or position.
        is_untraceable: whether it is a list with unknown fields that cannot be attributed to the model's elements.
    """

    value: Any
    stored: Any
    known: Any
    unknown: dict[str, Any] = dataclasses.field(default_factory=dict)
    parts: dict[Any, Origin] = dataclasses.field(default_factory=dict)
    is_untraceable: bool = False

    def has_unknown_fields(self) -> bool:
        """Whether there are any, at any depth."""
        return bool(self.unknown) or self.is_untraceable or any(map(Origin.has_unknown_fields, self.parts.values()))


class UnknownFields:
    """The unknown fields of one record. Create it before the update, which may modify `record`."""

    def __init__(self, record: Any, stored: Any, known: Any) -> None:
        self._origins: dict[int, Origin] = {}  # by the `id` of their value, which they keep alive
        self._kept: set[int] = set()  # the ids of the objects in the updated record
        self._root = None if stored == known else self._trace(record, stored, known)

    def added_to(self, record: Any, dumped: Any) -> Any:
        """Return `dumped`, the JSON of the updated `record`, with the unknown fields. Raises `Unfit` if in doubt."""
        if self._root is None or not self._root.has_unknown_fields():
            return dumped
        self._note_kept(record, dumped)
        return self._merge(record, dumped, self._root, "")

    def _trace(self, value: Any, stored: Any, known: Any) -> Origin | None:
        if type(known) not in {dict, list} or type(stored) is not type(known):
            return None
        origin = Origin(value, stored, known)
        stored_parts: dict[Any, Any] | None
        if value is not None:
            self._origins[id(value)] = origin
        if isinstance(known, dict):
            aliases = aliases_of(value, known)
            origin.unknown = {name: item for name, item in stored.items() if name not in known and name not in aliases}
            stored_parts = {aliases[name]: stored[name] for name in aliases if name in stored} | stored
        elif (stored_parts := stored_elements(stored, known, is_ordered=not isinstance(value, Set))) is None:
            origin.is_untraceable = not paths_in(stored) <= paths_in(known)
            return origin
        for name, part in objects_in(value, known).items():
            if name in stored_parts and (traced := self._trace(part, stored_parts[name], known[name])):
                origin.parts[name] = traced
        return origin

    def _note_kept(self, value: Any, dumped: Any) -> None:
        if value is not None:
            self._kept.add(id(value))
            for name, part in objects_in(value, dumped).items():
                self._note_kept(part, dumped[name])

    def _merge(self, value: Any, dumped: Any, replaced: Origin | None, field: str) -> Any:
        """Add the unknown fields to one object or list. `field` is the record's field that contains it."""
        origin = self._origins.get(id(value), replaced)
        if origin is None or type(origin.known) is not type(dumped) or is_other_class(origin.value, value):
            origin = Origin(None, None, None)
        if origin.is_untraceable:
            if dumped != origin.known:
                raise Unfit({field or "root": UNTRACEABLE_ERROR})
            return origin.stored
        parts, merged = objects_in(value, dumped), dumped.copy()
        if isinstance(dumped, dict):
            for name, item in origin.unknown.items():
                if name not in dumped and is_ignored(value, merged, {name: item}):
                    merged[name] = item
            predecessors = origin.parts
        else:
            predecessors = self._equal_elements(parts, dumped, origin, field or "root")
        for name, part in parts.items():
            merged[name] = self._merge(part, dumped[name], predecessors.get(name), field or str(name))
        return merged

    def _equal_elements(
        self, parts: dict[int, Any], dumped: list[Any], origin: Origin, field: str
    ) -> dict[int, Origin]:
        """Match the new objects in a list, such as copies, with the equal elements that are no longer in the record."""
        gone: dict[str, list[Origin]] = {}
        for element in origin.parts.values():
            if id(element.value) not in self._kept:
                gone.setdefault(repr(element.known), []).append(element)
        new = {position: repr(dumped[position]) for position, part in parts.items() if id(part) not in self._origins}
        found = {position: gone[text].pop(0) for position, text in new.items() if gone.get(text)}
        left = [element for elements in gone.values() for element in elements]
        is_replacement = len(found) < len(new) and any(map(Origin.has_unknown_fields, left))
        is_either_twin = any(
            twin.stored != element.stored and (twin.has_unknown_fields() or element.has_unknown_fields())
            for position, element in found.items()
            for twin in gone[new[position]]
        )
        if is_replacement or is_either_twin:
            raise Unfit({field: UNTRACEABLE_ERROR})
        return found


# ------------------------------------------------------------------------------------------ from JSON to Python objects


def objects_in(value: Any, dumped: Any) -> dict[Any, Any]:
    """Return the Python object for each object and list in `dumped`, the JSON of `value`, by name or position.

    The object is None where that is unclear: in a set, or if a serializer has rearranged the data.
    """
    if getattr(value, "__pydantic_root_model__", False):
        value = value.root
    names = dumped if isinstance(dumped, dict) else range(len(dumped))
    parts: dict[Any, Any] = dict.fromkeys(name for name in names if isinstance(dumped[name], dict | list))
    if not parts:
        return parts
    if isinstance(dumped, dict):
        members = members_of(value)
    elif isinstance(value, list | tuple) and len(value) == len(dumped) and all(map(resembles, value, dumped)):
        members = dict(enumerate(value))
    else:
        return parts
    return {name: members.get(name) for name in parts}


def members_of(value: Any) -> dict[Any, Any]:
    """Return the fields of a model or the items of a mapping, under their names in JSON."""
    if isinstance(value, Mapping):
        return {str(getattr(name, "value", name)): item for name, item in value.items()}
    if fields := pydantic_fields_of(type(value)):
        return {field.serialization_alias or name: getattr(value, name, None) for name, field in fields.items()}
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return {}


def resembles(value: Any, dumped: Any) -> bool:
    """Whether `dumped` may be the JSON of `value`, judging by their text and integer fields."""
    return not isinstance(dumped, dict) or all(
        dumped.get(name, item) == item for name, item in members_of(value).items() if type(item) in {str, int}
    )


def aliases_of(value: Any, known: dict[str, Any]) -> dict[str, str]:
    """Map each name under which a pydantic model reads a field to the name under which it has written that field."""
    return {
        alias: written
        for name, field in pydantic_fields_of(type(value)).items()
        if (written := field.serialization_alias or name) in known
        for alias in field_keys(name, field)
        if alias not in known
    }


def is_ignored(value: Any, fields: dict[str, Any], added: dict[str, Any]) -> bool:
    """Whether the model of `value` reads `fields` alike with and without `added`. A validator may read an old name."""
    validators = getattr(getattr(value, "__pydantic_decorators__", None), "model_validators", {})
    if all(validator.info.mode == "after" for validator in validators.values()):
        return True
    read = value.__pydantic_validator__.validate_json
    try:
        return bool(read(json.dumps(fields | added)) == read(json.dumps(fields)))
    except ValueError, LookupError:
        return True  # the check of the whole record decides


def is_other_class(old: Any, new: Any) -> bool:
    """Whether an object was replaced by an unrelated one, such as another member of a union."""
    if old is None or new is None or isinstance(old, Mapping | list | tuple):
        return False
    return not isinstance(old, type(new)) and not isinstance(new, type(old))


# ---------------------------------------------------------------------------------- from the model's JSON to the stored


def stored_elements(stored: list[Any], known: list[Any], *, is_ordered: bool) -> dict[int, Any] | None:
    """Return the stored form of each element of `known`, by position; None if the lists cannot be matched.

    A set or a validator may have changed the order, so the elements are matched by the plain fields that the model has
    left as they were.
    """
    if len(stored) != len(known):
        return None
    sides = [[plain_fields(element) for element in side] for side in (stored, known)]
    names = [
        name
        for name in {name for fields in sides[1] for name in fields}
        if Counter(fields.get(name) for fields in sides[0]) == Counter(fields.get(name) for fields in sides[1])
    ]
    stored_keys, known_keys = ([tuple(map(fields.get, names)) for fields in side] for side in sides)
    if is_ordered and stored_keys == known_keys:
        return dict(enumerate(stored))
    by_key = dict(zip(stored_keys, stored, strict=True))
    if len(by_key) != len(stored) or by_key.keys() != set(known_keys):
        return None
    return {position: by_key[key] for position, key in enumerate(known_keys)}


def plain_fields(element: Any) -> dict[str, Any]:
    fields = element.items() if isinstance(element, dict) else ()
    return {name: item for name, item in fields if not isinstance(item, dict | list)}


def paths_in(data: Any) -> set[tuple[str, ...]]:
    """Return the names that lead to each field in JSON data, ignoring positions in lists."""
    if isinstance(data, dict):
        return {(name, *path) for name, item in data.items() for path in {(), *paths_in(item)}}
    return {path for item in data for path in paths_in(item)} if isinstance(data, list) else set()
