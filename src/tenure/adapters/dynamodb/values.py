"""Validates, measures and encodes attribute values and items.

In memory, a value keeps its wire form: an object whose single field names the type, such as `{"N": "12"}`. Client input
is converted to a canonical form, with normalized numbers and sorted sets. Values can therefore be compared with `==` at
any depth, and an item is stored as the same JSON that `GetItem` returns.
"""

from binascii import Error as NotBase64
from binascii import a2b_base64, b2a_base64
from typing import Any

import msgspec

from tenure.adapters.dynamodb import numbers
from tenure.adapters.dynamodb.errors import ApiError, invalid, malformed

__all__ = [
    "Item",
    "Value",
    "canonicalize",
    "canonicalize_item",
    "check_name",
    "dump",
    "item_size",
    "load",
    "raw_json",
    "recorded_size",
    "value_size",
]

type Value = dict[str, Any]
type Item = dict[str, Value]

KINDS = frozenset({"S", "N", "B", "SS", "NS", "BS", "M", "L", "BOOL", "NULL"})
MAX_NESTING_DEPTH = 32
MAX_ITEM_BYTES = 409_600
MAX_NAME_BYTES = 65_535
SAFE_NAME_LENGTH = MAX_NAME_BYTES // 4  # a name with more characters than this may exceed `MAX_NAME_BYTES` in UTF-8
DATATYPE_ERROR = "must contain exactly one of the supported datatypes"

# A stored record consists of this format byte, the item's size, and its JSON.
FORMAT_BYTE = b"\x01"
SIZE_BYTES = 4
HEADER_BYTES = len(FORMAT_BYTE) + SIZE_BYTES

ENCODER = msgspec.json.Encoder()
ITEM_DECODER = msgspec.json.Decoder(dict[str, dict[str, Any]])


def canonicalize_item(item: Any) -> Item:
    """Validate and canonicalize every value in an item or key, in place."""
    if type(item) is not dict:
        raise malformed("Start of structure or map found where not expected")
    for name, value in item.items():
        if len(name) > SAFE_NAME_LENGTH:
            check_name(name)
        canonicalize(value)
    return item


def check_name(name: str) -> None:
    """Reject an attribute name that is too long."""
    if text_size(name) > MAX_NAME_BYTES:
        raise invalid(
            "One or more parameter values were invalid: "
            f"Attribute name is too large, must be less than {MAX_NAME_BYTES + 1} bytes"
        )


def canonicalize(value: Any, level: int = 1) -> None:
    """Validate an attribute value from a client and convert it to canonical form, in place.

    Raises:
        ApiError: the value is not a valid attribute value.
    """
    if type(value) is not dict:
        raise malformed("Unexpected value type in payload")
    if len(value) != 1 or None in value.values() or not KINDS.issuperset(value):
        require_single_type(value)
    if level > MAX_NESTING_DEPTH:
        raise invalid(
            "Nesting Levels have exceeded supported limits: "
            "Attributes in the item have nested levels beyond supported limit"
        )
    ((kind, content),) = value.items()
    if kind == "S":
        if type(content) is not str:
            raise wrong_type_error(content, "String")
    elif kind == "N":
        if type(content) is not str:
            raise wrong_type_error(content, "String")
        value["N"] = numbers.canonical_number(content)
    elif kind == "M":
        if type(content) is not dict:
            raise wrong_type_error(content, "Map")
        for name, inner in content.items():
            if len(name) > SAFE_NAME_LENGTH:
                check_name(name)
            canonicalize(inner, level + 1)
    elif kind == "L":
        if type(content) is not list:
            raise wrong_type_error(content, "List")
        for inner in content:
            canonicalize(inner, level + 1)
    elif kind == "B":
        check_binary(content)
    elif kind == "BOOL":
        if type(content) is not bool:
            raise wrong_type_error(content, "Boolean")
    elif kind == "NULL":
        if type(content) is not bool:
            raise wrong_type_error(content, "Boolean")
        if not content:
            raise invalid(
                "One or more parameter values were invalid: Null attribute value types must have the value of true"
            )
    else:
        value[kind] = canonical_set(kind, content)


def require_single_type(value: Value) -> None:
    """Drop null and unknown fields, as AWS does, and require that exactly one type remains."""
    for kind in [kind for kind, content in value.items() if content is None or kind not in KINDS]:
        del value[kind]
    if not value:
        raise invalid(f"Supplied AttributeValue is empty, {DATATYPE_ERROR}")
    if len(value) > 1:
        raise invalid(f"Supplied AttributeValue has more than one datatypes set, {DATATYPE_ERROR}")


def canonical_set(kind: str, members: Any) -> list[str]:
    """Return the members of a set in their canonical order.

    Raises:
        ApiError: the set is empty, or has duplicate or mistyped members.
    """
    if type(members) is not list:
        raise wrong_type_error(members, "List")
    if not members:
        kinds = {"SS": "An string set  may not be empty", "NS": "An number set  may not be empty"}
        raise invalid(
            "One or more parameter values were invalid: " + kinds.get(kind, "Binary sets should not be empty")
        )
    for member in members:
        if kind == "BS":
            check_binary(member)
        elif type(member) is not str:
            raise wrong_type_error(member, "String")
    canonical = (
        sorted(members) if kind != "NS" else sorted(map(numbers.canonical_number, members), key=numbers.parse_decimal)
    )
    if len(set(canonical)) != len(canonical):
        listed = ", ".join(members)
        raise invalid(f"One or more parameter values were invalid: Input collection [{listed}] contains duplicates.")
    return canonical


def check_binary(content: Any) -> None:
    """Reject invalid or non-canonical Base64."""
    if type(content) is not str:
        raise wrong_type_error(content, "String")
    if len(content) % 4:
        raise malformed(f"Base64 encoded length is expected a multiple of 4 bytes but found: {len(content)}")
    try:
        if content:
            a2b_base64(content, strict_mode=True)
            if b2a_base64(a2b_base64(content[-4:]), newline=False).decode() != content[-4:]:
                raise malformed("Invalid last non-pad Base64 character detected")
    except NotBase64, ValueError:
        raise malformed("Invalid Base64 character found") from None


def wrong_type_error(content: Any, expected: str) -> ApiError:
    """Build the error for a value whose content does not match its declared type."""
    labels = {str: "STRING_VALUE", int: "NUMBER_VALUE", float: "DECIMAL_VALUE", bool: f"{content}_VALUE".upper()}
    if type(content) in labels:
        return malformed(f"{labels[type(content)]} cannot be converted to {expected}")
    return malformed("Start of structure or map found where not expected")


def item_size(item: Item) -> int:
    """Return an item's size, including attribute names."""
    return sum(text_size(name) + value_size(value) for name, value in item.items())


def value_size(value: Value) -> int:
    """Return the number of bytes that a canonical value adds to an item's size."""
    ((kind, content),) = value.items()
    if kind == "S":
        return text_size(content)
    if kind == "N":
        return numbers.size(content)
    if kind == "B":
        return binary_size(content)
    if kind == "M":
        return 3 + sum(text_size(name) + value_size(inner) + 1 for name, inner in content.items())
    if kind == "L":
        return 3 + sum(value_size(inner) + 1 for inner in content)
    if kind in {"BOOL", "NULL"}:
        return 1
    return sum(map({"SS": text_size, "NS": numbers.size, "BS": binary_size}[kind], content))


def text_size(text: str) -> int:
    """Return the size of a string in UTF-8."""
    return len(text) if text.isascii() else len(text.encode())


def binary_size(text: str) -> int:
    """Return the decoded size of a Base64 string."""
    return len(text) // 4 * 3 - text.count("=", -2)


def dump(item: Item, size: int) -> bytes:
    """Encode an item as a record for the store."""
    return FORMAT_BYTE + size.to_bytes(SIZE_BYTES, "big") + ENCODER.encode(item)


def load(record: bytes) -> Item:
    """Decode the item in a record."""
    return ITEM_DECODER.decode(memoryview(record)[HEADER_BYTES:])


def raw_json(record: bytes) -> msgspec.Raw:
    """Return a record's item as raw JSON, without decoding it."""
    return msgspec.Raw(memoryview(record)[HEADER_BYTES:])


def recorded_size(record: bytes) -> int:
    """Return the size of a record's item."""
    return int.from_bytes(record[len(FORMAT_BYTE) : HEADER_BYTES], "big")
