"""Validates the table and index definitions of a request, and converts them to schemas."""

lazy from collections.abc import Iterable

from tenure.adapters.dynamodb.errors import ApiError, invalid
from tenure.adapters.dynamodb.schema import Index, KeyNames
lazy from tenure.adapters.dynamodb.schema import Kind
lazy from tenure.adapters.dynamodb.shapes import (
    AttributeDefinition,
    KeyElement,
    MaxRequests,
    NewIndex,
    Projection,
    Tag,
    Throughput,
    WarmThroughput,
)

__all__ = [
    "attribute_types",
    "check_definitions",
    "key_attribute_types",
    "merge_on_demand_limits",
    "merge_tags",
    "merge_warm_units",
    "new_index",
    "new_indexes",
    "parse_key_schema",
    "provisioned_units",
]

INVALID_VALUE_PREFIX = "One or more parameter values were invalid: "
MAX_GLOBAL_INDEXES = 20
MAX_LOCAL_INDEXES = 5
MAX_PROJECTED_ATTRIBUTES = 100
MAX_TAGS = 50
TAG_SYMBOLS = frozenset("+-=._:/@ ")


def attribute_types(definitions: Iterable[AttributeDefinition]) -> dict[str, Kind]:
    """Map each defined attribute's name to its type."""
    kinds: dict[str, Kind] = {}
    for definition in definitions:
        if definition.attribute_name in kinds:
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Duplicate AttributeName in AttributeDefinitions: {definition.attribute_name}"
            )
        kinds[definition.attribute_name] = definition.attribute_type
    return kinds


def parse_key_schema(elements: list[KeyElement]) -> KeyNames:
    """Validate a key schema and return its attribute names."""
    if elements[0].key_type != "HASH":
        raise invalid("Invalid KeySchema: The first KeySchemaElement is not a HASH key type")
    if len(elements) == 1:
        return KeyNames(elements[0].attribute_name)
    if elements[1].key_type != "RANGE":
        raise invalid("Invalid KeySchema: The second KeySchemaElement is not a RANGE key type")
    if elements[0].attribute_name == elements[1].attribute_name:
        raise invalid("Both the Hash Key and the Range Key element in the KeySchema have the same name")
    return KeyNames(elements[0].attribute_name, elements[1].attribute_name)


def key_attribute_types(kinds: dict[str, Kind], table: KeyNames, indexes: Iterable[Index]) -> dict[str, Kind]:
    """Return the types of the key attributes. Raises if any key attribute is undefined."""
    used = dict.fromkeys([*table.names(), *(name for index in indexes for name in index.key.names())])
    missing = [name for name in used if name not in kinds]
    if missing:
        raise invalid(
            f"{INVALID_VALUE_PREFIX}Some index key attributes are not defined in AttributeDefinitions. "
            f"Keys: [{', '.join(missing)}], AttributeDefinitions: [{', '.join(kinds)}]"
        )
    return {name: kind for name, kind in kinds.items() if name in used}


def check_definitions(kinds: dict[str, Kind], table: KeyNames, indexes: Iterable[Index]) -> None:
    """Check that every key attribute is defined, and that no other attribute is."""
    used = key_attribute_types(kinds, table, indexes)
    defined = f"AttributeDefinitions: [{', '.join(kinds)}]"
    if len(kinds) != len(used):
        if len(used) == len(table.names()):
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Number of attributes in KeySchema does not exactly match number of "
                "attributes defined in AttributeDefinitions"
            )
        raise invalid(
            f"{INVALID_VALUE_PREFIX}Some AttributeDefinitions are not used. {defined}, keys used: [{', '.join(used)}]"
        )


def new_indexes(
    table: KeyNames, local: list[NewIndex] | None, everywhere: list[NewIndex] | None, *, on_demand: bool
) -> list[Index]:
    """Validate and build the indexes for a new table. The caller assigns their numbers."""
    for kind, given, limit in (("Local", local, MAX_LOCAL_INDEXES), ("Global", everywhere, MAX_GLOBAL_INDEXES)):
        if given is not None and not given:
            raise invalid(f"{INVALID_VALUE_PREFIX}List of {kind}SecondaryIndexes is empty")
        if given is not None and len(given) > limit:
            raise invalid(f"{INVALID_VALUE_PREFIX}Number of {kind}SecondaryIndexes exceeds per-table limit of {limit}")
    indexes = [new_index(spec, everywhere=False, on_demand=on_demand) for spec in local or ()]
    for index in indexes:
        if table.sort is None:
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Table KeySchema does not have a range key, which is required when specifying a "
                "LocalSecondaryIndex"
            )
        if index.key.sort is None:
            raise invalid(f"{INVALID_VALUE_PREFIX}Index KeySchema does not have a range key for index: {index.name}")
        if index.key.partition != table.partition:
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Index KeySchema does not have the same leading hash key as table KeySchema "
                f"for index: {index.name}. index hash key: {index.key.partition}, table hash key: {table.partition}"
            )
    indexes += [new_index(spec, everywhere=True, on_demand=on_demand) for spec in everywhere or ()]
    check_index_constraints(indexes)
    return indexes


def check_index_constraints(indexes: list[Index]) -> None:
    """Check the constraints that span all indexes of a table."""
    seen: set[str] = set()
    for index in indexes:
        if index.name in seen:
            raise invalid(f"{INVALID_VALUE_PREFIX}Duplicate index name: {index.name}")
        seen.add(index.name)
    included = sum(len(index.attributes) for index in indexes)
    if included > MAX_PROJECTED_ATTRIBUTES:
        raise invalid(
            f"{INVALID_VALUE_PREFIX}Number of NonKeyAttributes of all indexes exceeds the limit of "
            f"{MAX_PROJECTED_ATTRIBUTES}: {included}"
        )


def new_index(given: NewIndex, *, everywhere: bool, on_demand: bool) -> Index:
    """Validate and build one index. The caller assigns its number."""
    if everywhere and on_demand and given.provisioned_throughput is not None:
        raise invalid(
            f"{INVALID_VALUE_PREFIX}ProvisionedThroughput should not be specified for index: {given.index_name} "
            "when BillingMode is PAY_PER_REQUEST"
        )
    if everywhere and not on_demand and given.provisioned_throughput is None:
        raise invalid(f"{INVALID_VALUE_PREFIX}ProvisionedThroughput must be specified for index: {given.index_name}")
    check_projection(given.projection)
    return Index(
        name=given.index_name,
        number=0,
        key=parse_key_schema(given.key_schema),
        everywhere=everywhere,
        projection=given.projection.projection_type or "ALL",
        attributes=tuple(given.projection.non_key_attributes or ()),
        units=provisioned_units(given.provisioned_throughput),
        most_requests=merge_on_demand_limits(given.on_demand_throughput),
        warm_units=merge_warm_units(given.warm_throughput),
    )


def check_projection(projection: Projection) -> None:
    """Check that a projection has a type, and has NonKeyAttributes if and only if the type is INCLUDE."""
    kind, attributes = projection.projection_type, projection.non_key_attributes
    if kind is None:
        raise invalid(f"{INVALID_VALUE_PREFIX}Unknown ProjectionType: null")
    if kind != "INCLUDE" and attributes is not None:
        raise invalid(f"{INVALID_VALUE_PREFIX}ProjectionType is {kind}, but NonKeyAttributes is specified")
    if kind == "INCLUDE" and not attributes:
        raise invalid(f"{INVALID_VALUE_PREFIX}ProjectionType is INCLUDE, but NonKeyAttributes is not specified")
    if attributes is not None and len(set(attributes)) != len(attributes):
        raise invalid(f"{INVALID_VALUE_PREFIX}Duplicate NonKeyAttributes")


def provisioned_units(throughput: Throughput | None) -> tuple[int, int]:
    """Return the provisioned read and write units, or (0, 0) if `throughput` is None."""
    return (0, 0) if throughput is None else (throughput.read_capacity_units, throughput.write_capacity_units)


def merge_on_demand_limits(given: MaxRequests | None, before: tuple[int, int] | None = None) -> tuple[int, int] | None:
    """Return the maximum on-demand read and write units (-1 for unlimited), or None if they were never set."""
    if given is None:
        return before
    reads, writes = before or (-1, -1)
    return (
        reads if given.max_read_request_units is None else given.max_read_request_units,
        writes if given.max_write_request_units is None else given.max_write_request_units,
    )


def merge_warm_units(given: WarmThroughput | None, before: tuple[int, int] | None = None) -> tuple[int, int] | None:
    """Merge the requested warm throughput into `before`. Returns (reads, writes), or None if both are None."""
    if given is None:
        return before
    reads, writes = before or (0, 0)
    return given.read_units_per_second or reads, given.write_units_per_second or writes


def merge_tags(tags: Iterable[Tag], before: dict[str, str] | None = None) -> dict[str, str]:
    """Merge `tags` into the existing tags in `before`, and return a dict."""
    given: dict[str, str] = {}
    for tag in tags:
        if tag.key in given:
            raise invalid(f"{INVALID_VALUE_PREFIX}Duplicate tag key: {tag.key}")
        if tag.key.lower().startswith("aws:"):
            raise invalid(f"{INVALID_VALUE_PREFIX}Tag keys may not begin with aws: {tag.key}")
        for text in (tag.key, tag.value):
            if not all(letter.isalnum() or letter in TAG_SYMBOLS for letter in text):
                raise invalid(f"{INVALID_VALUE_PREFIX}Tag has characters that are not allowed: {text}")
        given[tag.key] = tag.value
    merged = {**(before or {}), **given}
    if len(merged) > MAX_TAGS:
        raise ApiError("LimitExceededException", f"Too many tags on this resource: {len(merged)}, limit: {MAX_TAGS}")
    return merged
