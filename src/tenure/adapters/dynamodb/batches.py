"""BatchGetItem and BatchWriteItem. All entries are validated first, and one invalid entry fails the request."""

from typing import Any
lazy from collections.abc import Iterable

from tenure.adapters.dynamodb import clauses, values
from tenure.adapters.dynamodb.capacity import CapacityUsage, read_units
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions.path_tree import project
from tenure.adapters.dynamodb.items import checked_item
from tenure.adapters.dynamodb.operation import Answer, Read, Write
from tenure.adapters.dynamodb.schema import find_table, table_name
from tenure.adapters.dynamodb.shapes import constraint_error
from tenure.adapters.dynamodb.values import canonicalize_item
from tenure.adapters.dynamodb.writes import Delete, Put
lazy from tenure.adapters.dynamodb.operation import RequestContext
lazy from tenure.adapters.dynamodb.shapes import BatchGetItem, BatchWriteItem, KeysAndAttributes, WriteRequest
lazy from tenure.adapters.dynamodb.writes import ItemWrite
lazy from tenure.adapters.space import Reader, Writer

__all__ = ["batch_get_item", "batch_write_item", "reject_duplicates"]

MAX_READS = 100
MAX_WRITES = 25
MAX_RESPONSE_BYTES = 16 * 1024 * 1024
DUPLICATE_KEYS_ERROR = "Provided list of item keys contains duplicates"


def reject_duplicates(store_keys: Iterable[bytes], message: str = DUPLICATE_KEYS_ERROR) -> None:
    """Reject a request that refers to the same item twice."""
    seen = list(store_keys)
    if len(set(seen)) != len(seen):
        raise invalid(message)


def batch_get_item(request: BatchGetItem, _: RequestContext) -> Read:
    """Read items from one or more tables. Keys whose items do not fit in the response are returned as unprocessed."""
    if not request.request_items:
        raise invalid("The requestItems parameter is required for BatchGetItem")
    if sum(len(table_request.keys) for table_request in request.request_items.values()) > MAX_READS:
        raise invalid("Too many items requested for the BatchGetItem call")
    projections = {name: clauses.wanted(table_request) for name, table_request in request.request_items.items()}
    for table_request in request.request_items.values():
        for key in table_request.keys:
            canonicalize_item(key)

    def work(reader: Reader) -> Answer:
        usage = CapacityUsage(request.return_consumed_capacity)
        responses: dict[str, list[Any]] = {}
        unprocessed: dict[str, Any] = {}
        size = 0
        for given_name, table_request in request.request_items.items():
            table = find_table(reader, table_name(given_name))
            for key in table_request.keys:
                table.check_key(key)
            store_keys = [table.store_key(key) for key in table_request.keys]
            reject_duplicates(store_keys)
            items = responses.setdefault(given_name, [])
            for index, store_key in enumerate(store_keys):
                record = reader.get(store_key)
                bytes_read = 0 if record is None else values.recorded_size(record)
                if size + bytes_read > MAX_RESPONSE_BYTES:
                    unprocessed[given_name] = build_unprocessed_keys(table_request, index)
                    break
                size += bytes_read
                usage.add(table, read_units(bytes_read, consistent=bool(table_request.consistent_read)))
                if record is not None:
                    branch = projections[given_name]
                    items.append(values.raw_json(record) if branch is None else project(values.load(record), branch))
        return usage.add_to_multi_table_response({"Responses": responses, "UnprocessedKeys": unprocessed})

    return Read(work, any(table_request.consistent_read for table_request in request.request_items.values()))


def build_unprocessed_keys(asked: KeysAndAttributes, at: int) -> dict[str, Any]:
    """Build the UnprocessedKeys entry for the keys from index `at` onwards."""
    fields: dict[str, Any] = {
        "Keys": asked.keys[at:],
        "ConsistentRead": asked.consistent_read,
        "AttributesToGet": asked.attributes_to_get,
        "ProjectionExpression": asked.projection_expression,
        "ExpressionAttributeNames": asked.expression_attribute_names,
    }
    return {name: value for name, value in fields.items() if value is not None}


def batch_write_item(request: BatchWriteItem, context: RequestContext) -> Write:
    """Apply unconditional puts and deletes. Unlike on AWS, the batch is atomic."""
    if not request.request_items:
        raise invalid("The requestItems parameter is required for BatchWriteItem")
    for name, entries in request.request_items.items():
        if len(entries) > MAX_WRITES:
            raise constraint_error(
                "requestItems",
                f"{{{name}=[{len(entries)} requests]}}",
                "Map value must satisfy constraint: [Member must have length less than or equal to "
                f"{MAX_WRITES}, Member must have length greater than or equal to 1]",
            )
    if sum(map(len, request.request_items.values())) > MAX_WRITES:
        raise invalid("Too many items requested for the BatchWriteItem call")
    writes = [parse_write_request(name, entry) for name, entries in request.request_items.items() for entry in entries]

    def work(writer: Writer) -> Answer:
        usage = CapacityUsage(request.return_consumed_capacity)
        pending = [write.prepare(writer, know_old=False) for write in writes]
        reject_duplicates(entry.store_key for entry in pending)
        for entry in pending:
            entry.carry_out(writer, context.now)
            usage.add_write(entry.table, entry.changed)
        return usage.add_to_multi_table_response({"UnprocessedItems": {}})

    return Write(work)


def parse_write_request(name: str, request: WriteRequest) -> ItemWrite:
    """Convert a batch entry to a `Put` or a `Delete`."""
    put, delete = request.put_request, request.delete_request
    if put is not None and delete is None:
        return Put(table_name(name), checked_item(put.item))
    if delete is not None and put is None:
        return Delete(table_name(name), canonicalize_item(delete.key))
    raise invalid(
        "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes"
        if put is not None
        else "Supplied WriteRequest is empty, must contain a PutRequest or a DeleteRequest"
    )
