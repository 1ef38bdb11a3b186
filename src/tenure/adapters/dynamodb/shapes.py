"""Request schemas: one struct per operation, validated while the JSON is decoded.

As on AWS, unknown fields are ignored and null counts as absent. Attribute values stay in wire form: see `values`.
"""

import re
from contextlib import suppress
from functools import lru_cache, partial
from typing import Annotated, Any, Literal, get_args, get_origin
lazy from collections.abc import Callable, Iterator

import msgspec
from msgspec import Meta, Struct, field
from msgspec.structs import fields

from tenure.adapters.dynamodb.errors import ApiError, invalid, malformed

__all__ = ["check_entries", "constraint_error", "decode"]


TableName = Annotated[str, Meta(min_length=1, max_length=1024)]
IndexName = Annotated[str, Meta(min_length=3, max_length=255, pattern=r"^[a-zA-Z0-9_.\-]+$")]
Attributes = dict[str, Any]
Names = dict[str, str] | None
Values = dict[str, Any] | None
Positive = Annotated[int, Meta(ge=1)]

# The values are in the same order as in AWS's error messages.
Capacity = Literal["INDEXES", "TOTAL", "NONE"] | None
Metrics = Literal["SIZE", "NONE"] | None
OnFailure = Literal["ALL_OLD", "NONE"] | None
Operator = Literal["OR", "AND"] | None
ReturnValues = Literal["ALL_NEW", "UPDATED_OLD", "ALL_OLD", "NONE", "UPDATED_NEW"] | None
Billing = Literal["PROVISIONED", "PAY_PER_REQUEST"] | None
SelectMode = Literal["SPECIFIC_ATTRIBUTES", "COUNT", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES"] | None
Comparison = Literal[
    "IN", "NULL", "BETWEEN", "LT", "NOT_CONTAINS", "EQ", "GT", "NOT_NULL", "NE", "LE", "BEGINS_WITH", "GE", "CONTAINS"
]


class Shape(Struct, rename="pascal"):
    """Base class for request schemas. A field such as `table_name` is named `TableName` on the wire."""


class Expected(Shape):
    """A legacy condition on one attribute."""

    value: Attributes | None = None
    exists: bool | None = None
    comparison_operator: Comparison | None = None
    attribute_value_list: Annotated[list[Any], Meta(max_length=100)] | None = None


class OldCondition(Shape):
    """A legacy query or scan condition on one attribute."""

    comparison_operator: Comparison
    attribute_value_list: Annotated[list[Any], Meta(max_length=100)] | None = None


class OldUpdate(Shape):
    """A legacy update to one attribute."""

    value: Attributes | None = None
    action: Literal["PUT", "ADD", "DELETE"] | None = None


class GetItem(Shape):
    """Reads one item."""

    table_name: TableName
    key: Attributes
    consistent_read: bool | None = None
    attributes_to_get: Annotated[list[str], Meta(min_length=1)] | None = None
    projection_expression: str | None = None
    expression_attribute_names: Names = None
    return_consumed_capacity: Capacity = None


class Conditional(Shape):
    """The fields shared by all conditional writes."""

    table_name: TableName
    condition_expression: str | None = None
    expression_attribute_names: Names = None
    expression_attribute_values: Values = None
    return_values_on_condition_check_failure: OnFailure = None


class SingleWrite(Conditional):
    """The fields shared by PutItem, DeleteItem and UpdateItem."""

    expected: dict[str, Expected] | None = None
    conditional_operator: Operator = None
    return_values: ReturnValues = None
    return_consumed_capacity: Capacity = None
    return_item_collection_metrics: Metrics = None


class PutItem(SingleWrite, kw_only=True):
    """Creates or replaces an item."""

    item: Attributes


class DeleteItem(SingleWrite, kw_only=True):
    """Deletes an item."""

    key: Attributes


class UpdateItem(SingleWrite, kw_only=True):
    """Updates an item's attributes."""

    key: Attributes
    update_expression: str | None = None
    attribute_updates: dict[str, OldUpdate] | None = None


class Reading(Shape):
    """The fields shared by Query and Scan."""

    table_name: TableName
    index_name: IndexName | None = None
    select: SelectMode = None
    attributes_to_get: Annotated[list[str], Meta(min_length=1)] | None = None
    limit: Positive | None = None
    consistent_read: bool | None = None
    conditional_operator: Operator = None
    exclusive_start_key: Attributes | None = None
    return_consumed_capacity: Capacity = None
    projection_expression: str | None = None
    filter_expression: str | None = None
    expression_attribute_names: Names = None
    expression_attribute_values: Values = None


class Query(Reading):
    """Reads items from one partition."""

    key_condition_expression: str | None = None
    key_conditions: dict[str, OldCondition] | None = None
    query_filter: dict[str, OldCondition] | None = None
    scan_index_forward: bool | None = None


class Scan(Reading):
    """Reads items from a whole table or index."""

    scan_filter: dict[str, OldCondition] | None = None
    segment: Annotated[int, Meta(ge=0, le=999_999)] | None = None
    total_segments: Annotated[int, Meta(ge=1, le=1_000_000)] | None = None


class KeysAndAttributes(Shape):
    """The items to read from one table in a batch."""

    keys: Annotated[list[Attributes], Meta(min_length=1, max_length=100)]
    attributes_to_get: Annotated[list[str], Meta(min_length=1)] | None = None
    consistent_read: bool | None = None
    projection_expression: str | None = None
    expression_attribute_names: Names = None


class BatchGetItem(Shape):
    """Reads items from several tables."""

    request_items: dict[str, KeysAndAttributes]
    return_consumed_capacity: Capacity = None


class PutRequest(Shape):
    """A put in a batch."""

    item: Attributes


class DeleteRequest(Shape):
    """A deletion in a batch."""

    key: Attributes


class WriteRequest(Shape):
    """A put or a deletion in a batch."""

    put_request: PutRequest | None = None
    delete_request: DeleteRequest | None = None


class BatchWriteItem(Shape):
    """Puts and deletes items in one or more tables."""

    request_items: dict[str, Annotated[list[WriteRequest], Meta(min_length=1)]]
    return_consumed_capacity: Capacity = None
    return_item_collection_metrics: Metrics = None


class TransactPut(Conditional, kw_only=True):
    """A put in a transaction."""

    item: Attributes


class TransactDelete(Conditional, kw_only=True):
    """A deletion in a transaction."""

    key: Attributes


class TransactUpdate(Conditional, kw_only=True):
    """An update in a transaction."""

    key: Attributes
    update_expression: str


class TransactCheck(Conditional, kw_only=True):
    """A condition check in a transaction. It does not modify the item."""

    key: Attributes
    condition_expression: str  # required, unlike in the base class


class TransactWriteItem(Shape):
    """One action of a transaction: a put, deletion, update or condition check."""

    put: TransactPut | None = None
    delete: TransactDelete | None = None
    update: TransactUpdate | None = None
    condition_check: TransactCheck | None = None


class TransactWriteItems(Shape):
    """Applies several writes atomically."""

    transact_items: Annotated[list[TransactWriteItem], Meta(min_length=1, max_length=100)]
    client_request_token: Annotated[str, Meta(min_length=1, max_length=36)] | None = None
    return_consumed_capacity: Capacity = None
    return_item_collection_metrics: Metrics = None


class TransactGet(Shape):
    """A read in a transaction."""

    table_name: TableName
    key: Attributes
    projection_expression: str | None = None
    expression_attribute_names: Names = None


class TransactGetItem(Shape):
    """The wrapper around a `TransactGet`."""

    get: TransactGet


class TransactGetItems(Shape):
    """Reads several items atomically."""

    transact_items: Annotated[list[TransactGetItem], Meta(min_length=1, max_length=100)]
    return_consumed_capacity: Capacity = None


class AttributeDefinition(Shape):
    """A key attribute's type."""

    attribute_name: Annotated[str, Meta(min_length=1, max_length=255)]
    attribute_type: Literal["B", "N", "S"]


class KeyElement(Shape):
    """A key attribute and its role: partition key or sort key."""

    attribute_name: Annotated[str, Meta(min_length=1, max_length=255)]
    key_type: Literal["HASH", "RANGE"]


KeySchema = Annotated[list[KeyElement], Meta(min_length=1, max_length=2)]


class Projection(Shape):
    """The attributes that an index includes."""

    projection_type: Literal["ALL", "KEYS_ONLY", "INCLUDE"] | None = None
    non_key_attributes: (
        Annotated[list[Annotated[str, Meta(min_length=1, max_length=255)]], Meta(min_length=1, max_length=20)] | None
    ) = None


class Throughput(Shape):
    """The provisioned capacity units per second."""

    read_capacity_units: Positive
    write_capacity_units: Positive


class MaxRequests(Shape):
    """The maximum on-demand units per second, or -1 for unlimited."""

    max_read_request_units: Annotated[int, Meta(ge=-1)] | None = None
    max_write_request_units: Annotated[int, Meta(ge=-1)] | None = None


class WarmThroughput(Shape):
    """The warm throughput setting, which is stored and reported but has no effect."""

    read_units_per_second: Positive | None = None
    write_units_per_second: Positive | None = None


class NewIndex(Shape):
    """A secondary index to create."""

    index_name: IndexName
    key_schema: KeySchema
    projection: Projection
    provisioned_throughput: Throughput | None = None
    on_demand_throughput: MaxRequests | None = None
    warm_throughput: WarmThroughput | None = None


class StreamSpecification(Shape):
    """Whether a table has a stream, and what its records contain."""

    stream_enabled: bool
    stream_view_type: Literal["KEYS_ONLY", "NEW_IMAGE", "OLD_IMAGE", "NEW_AND_OLD_IMAGES"] | None = None


class Tag(Shape):
    """A table's tag."""

    key: Annotated[str, Meta(min_length=1, max_length=128)]
    value: Annotated[str, Meta(min_length=0, max_length=256)]


class Encryption(Shape):
    """A table's server-side encryption settings."""

    enabled: bool | None = None
    sse_type: Literal["AES256", "KMS"] | None = field(default=None, name="SSEType")
    key: str | None = field(default=None, name="KMSMasterKeyId")


class TableSettings(Shape):
    """The fields shared by CreateTable and UpdateTable, other than keys and indexes."""

    table_name: TableName
    billing_mode: Billing = None
    provisioned_throughput: Throughput | None = None
    on_demand_throughput: MaxRequests | None = None
    warm_throughput: WarmThroughput | None = None
    stream_specification: StreamSpecification | None = None
    table_class: Literal["STANDARD", "STANDARD_INFREQUENT_ACCESS"] | None = None
    deletion_protection_enabled: bool | None = None
    sse_specification: Encryption | None = field(default=None, name="SSESpecification")
    # Unsupported features, declared so that they can be rejected by name.
    resource_policy: Any = None
    replica_updates: Any = None
    global_table_witness_updates: Any = None
    multi_region_consistency: Any = None
    vector_indexes: Any = None
    vector_index_updates: Any = None


class CreateTable(TableSettings, kw_only=True):
    """Creates a table."""

    attribute_definitions: list[AttributeDefinition]
    key_schema: KeySchema
    local_secondary_indexes: list[NewIndex] | None = None
    global_secondary_indexes: list[NewIndex] | None = None
    tags: list[Tag] | None = None


class ChangedIndex(Shape):
    """An update to an index's throughput."""

    index_name: IndexName
    provisioned_throughput: Throughput | None = None
    on_demand_throughput: MaxRequests | None = None
    warm_throughput: WarmThroughput | None = None


class DroppedIndex(Shape):
    """An index to be dropped."""

    index_name: IndexName


class IndexUpdate(Shape):
    """Creates, updates or deletes a global index."""

    create: NewIndex | None = None
    update: ChangedIndex | None = None
    delete: DroppedIndex | None = None


class UpdateTable(TableSettings):
    """Changes a table's settings or indexes."""

    attribute_definitions: list[AttributeDefinition] | None = None
    global_secondary_index_updates: list[IndexUpdate] | None = None


class OfTable(Shape):
    """A request that names a table and nothing else."""

    table_name: TableName


class Recovery(Shape):
    """A table's point-in-time recovery setting."""

    point_in_time_recovery_enabled: bool
    recovery_period_in_days: Annotated[int, Meta(ge=1, le=35)] | None = None


class UpdateContinuousBackups(Shape):
    """Enables or disables point-in-time recovery."""

    table_name: TableName
    point_in_time_recovery_specification: Recovery


class ListTables(Shape):
    """Lists table names."""

    exclusive_start_table_name: TableName | None = None
    limit: Annotated[int, Meta(ge=1, le=100)] | None = None


class TimeToLive(Shape):
    """The attribute that holds an item's expiry."""

    enabled: bool
    attribute_name: Annotated[str, Meta(min_length=1, max_length=255)]


class UpdateTimeToLive(Shape):
    """Enables or disables expiry."""

    table_name: TableName
    time_to_live_specification: TimeToLive


class TagResource(Shape):
    """Adds tags."""

    resource_arn: Annotated[str, Meta(min_length=1, max_length=1283)]
    tags: list[Tag]


class UntagResource(Shape):
    """Removes tags."""

    resource_arn: Annotated[str, Meta(min_length=1, max_length=1283)]
    tag_keys: list[str]


class ListTagsOfResource(Shape):
    """Lists a table's tags."""

    resource_arn: Annotated[str, Meta(min_length=1, max_length=1283)]
    next_token: str | None = None


class ListStreams(Shape):
    """Lists the streams of one table or of all tables."""

    table_name: TableName | None = None
    limit: Annotated[int, Meta(ge=1, le=100)] | None = None
    exclusive_start_stream_arn: str | None = None


class DescribeStream(Shape):
    """Describes a stream."""

    stream_arn: str
    limit: Annotated[int, Meta(ge=1, le=100)] | None = None
    exclusive_start_shard_id: str | None = None


class GetShardIterator(Shape):
    """Requests an iterator at a position in a stream."""

    stream_arn: str
    shard_id: str
    shard_iterator_type: Literal["TRIM_HORIZON", "LATEST", "AT_SEQUENCE_NUMBER", "AFTER_SEQUENCE_NUMBER"]
    sequence_number: Annotated[str, Meta(min_length=1, max_length=40)] | None = None


class GetRecords(Shape):
    """Reads stream records from an iterator."""

    shard_iterator: Annotated[str, Meta(min_length=1, max_length=2048)]
    limit: Annotated[int, Meta(ge=1, le=1000)] | None = None


class Nothing(Shape):
    """A request that takes no parameters."""


class Entries(Shape):
    """The entries of a batch or a transaction, not decoded yet."""

    request_items: dict[str, list[msgspec.Raw]] = {}
    transact_items: list[msgspec.Raw] = []


ENTRIES_DECODER = msgspec.json.Decoder(Entries)
MAX_ENTRIES = 100

# Maps msgspec's error messages to those of AWS.
MISSING_FIELD_ERROR = re.compile(r"Object missing required field `(\w+)`(?: - at `\$(.*)`)?")
NULL_VALUE_ERROR = re.compile(r"Expected `.*`, got `null` - at `\$(.*)`")
ENUM_ERROR = re.compile(r"Invalid enum value (.*?) - at `\$(.*)`")
LENGTH_ERROR = re.compile(r"Expected `(?:str|array)` of length ([<>]=) (\d+)(?: - at `\$(.*)`)?")
RANGE_ERROR = re.compile(r"Expected `int` ([<>]=) (-?\d+)(?: - at `\$(.*)`)?")
REGEX_MISMATCH_ERROR = re.compile(r"Expected `str` matching regex '(.*)'(?: - at `\$(.*)`)?")
BOUND_PHRASES = {"<=": "less than or equal to", ">=": "greater than or equal to"}
PATH_STEP_PATTERN = re.compile(r"\.(\w+)|\[(\d+|\.\.\.)\]")  # a field, a list index, or any map entry
MAX_DISPLAY_LENGTH = 1000  # longer values are truncated in messages


def decode[T](body: bytes, decoder: msgspec.json.Decoder[T]) -> T:
    """Decode a request body.

    Raises:
        ApiError: the body is not JSON, or does not match the schema.
    """
    try:
        return decoder.decode(body)
    except msgspec.ValidationError as error:
        problem = str(error)
    except msgspec.DecodeError, UnicodeDecodeError:
        raise malformed("The request body is not valid JSON") from None
    except RecursionError:
        raise malformed("The request body is nested too deeply") from None
    raise field_error(problem, body)


def check_entries(body: bytes) -> None:
    """Reject a large request that has too many entries, without fully decoding it.

    Raises:
        ApiError: the request has more entries than any operation allows.
    """
    entries = decode(body, ENTRIES_DECODER)
    if len(entries.transact_items) + sum(map(len, entries.request_items.values())) > MAX_ENTRIES:
        raise invalid("Too many items requested")


def field_error(problem: str, body: bytes) -> ApiError:
    """Build the error for a field with a wrong type or value."""
    if match := MISSING_FIELD_ERROR.fullmatch(problem):
        return violation_error(
            body, f"{match[2] or ''}.{match[1]}", "Member must not be null", lambda value: value is not None
        )
    if match := NULL_VALUE_ERROR.fullmatch(problem):
        return violation_error(body, match[1], "Member must not be null", lambda value: value is not None)
    if match := ENUM_ERROR.fullmatch(problem):
        allowed = enum_values(match[2].rpartition(".")[2])
        return violation_error(
            body,
            match[2],
            f"Member must satisfy enum value set: [{', '.join(allowed)}]",
            lambda value: value in allowed,
        )
    if match := LENGTH_ERROR.fullmatch(problem):
        return violation_error(
            body,
            match[3],
            f"Member must have length {BOUND_PHRASES[match[1]]} {match[2]}",
            partial(is_within_bound, match[1], int(match[2]), len),
        )
    if match := RANGE_ERROR.fullmatch(problem):
        return violation_error(
            body,
            match[3],
            f"Member must have value {BOUND_PHRASES[match[1]]} {match[2]}",
            partial(is_within_bound, match[1], int(match[2]), int),
        )
    if match := REGEX_MISMATCH_ERROR.fullmatch(problem):
        pattern = match[1]
        return violation_error(
            body,
            match[2],
            f"Member must satisfy regular expression pattern: {pattern.strip('^$')}",
            lambda value: re.search(pattern, value) is not None,
        )
    return malformed(problem.replace("`", ""))


def is_within_bound(sign: str, bound: int, measure: Callable[[Any], int], value: Any) -> bool:
    """Whether a value or its length satisfies a bound. A null value always passes."""
    return value is None or (measure(value) <= bound if sign == "<=" else measure(value) >= bound)


@lru_cache
def enum_values(member: str) -> tuple[str, ...]:
    """Return the allowed values of the enum field named `member`."""
    stack = Shape.__subclasses__()
    while stack:
        shape = stack.pop()
        stack += shape.__subclasses__()
        for info in fields(shape):
            if info.encode_name == member:
                for kind in (info.type, *get_args(info.type)):
                    if get_origin(kind) is Literal:
                        return get_args(kind)
    return ()


def violation_error(body: bytes, path: str | None, constraint: str, holds: Callable[[Any], bool]) -> ApiError:
    """Build the error for a field that violates a constraint. The field's value is looked up in `body`.

    `path` is in msgspec's notation, which omits map keys.
    """
    steps = PATH_STEP_PATTERN.findall(path or "")
    culprit = (".".join(to_camel_case(name) for name, _ in steps if name), None)
    # The first decode stopped at the invalid field, so the rest of the body is unchecked. It may be malformed, be
    # nested too deeply, or repeat the field with another type.
    with suppress(msgspec.DecodeError, RecursionError, AttributeError, LookupError, TypeError, ValueError):
        culprit = next((pair for pair in values_at(msgspec.json.decode(body), steps) if not holds(pair[1])), culprit)
    return constraint_error(*culprit, constraint)


def values_at(content: Any, steps: list[tuple[str, str]], *before: str) -> Iterator[tuple[str, Any]]:
    """Yield (AWS-style path, value) for each value at the path `steps`. A path through a map can match several."""
    if not steps:
        yield ".".join(before), content
        return
    (name, index), *rest = steps
    if name:
        yield from values_at(content.get(name), rest, *before, to_camel_case(name))
    elif index.isdigit():
        yield from values_at(content[int(index)], rest, *before, str(int(index) + 1), "member")
    else:
        for key, inner in content.items():
            yield from values_at(inner, rest, *before, key, "member")


def to_camel_case(name: str) -> str:
    """Convert a field name to the camelCase that AWS uses in messages."""
    return name[:1].lower() + name[1:]


def constraint_error(where: str, value: Any, constraint: str) -> ApiError:
    """Build AWS's error for a field value that violates a constraint."""
    text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
    if len(text) > MAX_DISPLAY_LENGTH:
        text = text[:MAX_DISPLAY_LENGTH] + "..."
    given = "null" if value is None else f"'{text}'"
    return invalid(
        f"1 validation error detected: Value {given} at '{where}' failed to satisfy constraint: {constraint}"
    )
