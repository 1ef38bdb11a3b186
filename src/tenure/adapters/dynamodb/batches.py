"""BatchGetItem and BatchWriteItem. All entries are validated first, and one invalid entry fails the request."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure.adapters.dynamodb import clauses, values
from tenure.adapters.dynamodb.capacity import Bill, read_units
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions.path_tree import project
from tenure.adapters.dynamodb.items import checked_item
from tenure.adapters.dynamodb.operation import Answer, Read, Write
from tenure.adapters.dynamodb.schema import find_table, table_name
from tenure.adapters.dynamodb.shapes import constrained
from tenure.adapters.dynamodb.values import settle_item
from tenure.adapters.dynamodb.writes import Delete, Put

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tenure.adapters.dynamodb.operation import RequestContext
    from tenure.adapters.dynamodb.shapes import BatchGetItem, BatchWriteItem, KeysAndAttributes, WriteRequest
    from tenure.adapters.dynamodb.writes import ItemWrite
    from tenure.adapters.space import Reader, Writer

__all__ = ["batch_get_item", "batch_write_item", "refuse_duplicates"]

MAX_READS = 100
MAX_WRITES = 25
ANSWER_BYTES = 16 * 1024 * 1024
DUPLICATES = "Provided list of item keys contains duplicates"


def refuse_duplicates(store_keys: Iterable[bytes], message: str = DUPLICATES) -> None:
    """Refuse a request that names one item twice."""
    seen = list(store_keys)
    if len(set(seen)) != len(seen):
        raise invalid(message)


def batch_get_item(request: BatchGetItem, _: RequestContext) -> Read:
    """Read items of several tables. Keys that do not fit into the response are returned as unprocessed."""
    if not request.request_items:
        raise invalid("The requestItems parameter is required for BatchGetItem")
    if sum(len(asked.keys) for asked in request.request_items.values()) > MAX_READS:
        raise invalid("Too many items requested for the BatchGetItem call")
    wanted = {name: clauses.wanted(asked) for name, asked in request.request_items.items()}
    for asked in request.request_items.values():
        for key in asked.keys:
            settle_item(key)

    def work(reader: Reader) -> Answer:
        bill = Bill(request.return_consumed_capacity)
        responses: dict[str, list[Any]] = {}
        left: dict[str, Any] = {}
        size = 0
        for given, asked in request.request_items.items():
            table = find_table(reader, table_name(given))
            for key in asked.keys:
                table.check_key(key)
            store_keys = [table.store_key(key) for key in asked.keys]
            refuse_duplicates(store_keys)
            found = responses.setdefault(given, [])
            for at, store_key in enumerate(store_keys):
                record = reader.get(store_key)
                bytes_read = 0 if record is None else values.recorded_size(record)
                if size + bytes_read > ANSWER_BYTES:
                    left[given] = remaining(asked, at)
                    break
                size += bytes_read
                bill.add(table, read_units(bytes_read, consistent=bool(asked.consistent_read)))
                if record is not None:
                    branch = wanted[given]
                    found.append(values.raw(record) if branch is None else project(values.load(record), branch))
        return bill.on_many({"Responses": responses, "UnprocessedKeys": left})

    return Read(work, any(asked.consistent_read for asked in request.request_items.values()))


def remaining(asked: KeysAndAttributes, at: int) -> dict[str, Any]:
    """The same request for the keys from `at` on."""
    told: dict[str, Any] = {
        "Keys": asked.keys[at:],
        "ConsistentRead": asked.consistent_read,
        "AttributesToGet": asked.attributes_to_get,
        "ProjectionExpression": asked.projection_expression,
        "ExpressionAttributeNames": asked.expression_attribute_names,
    }
    return {name: value for name, value in told.items() if value is not None}


def batch_write_item(request: BatchWriteItem, context: RequestContext) -> Write:
    """Puts and deletes without conditions. Here they happen at one instant, which AWS does not promise."""
    if not request.request_items:
        raise invalid("The requestItems parameter is required for BatchWriteItem")
    for name, several in request.request_items.items():
        if len(several) > MAX_WRITES:
            raise constrained(
                "requestItems",
                f"{{{name}=[{len(several)} requests]}}",
                "Map value must satisfy constraint: [Member must have length less than or equal to "
                f"{MAX_WRITES}, Member must have length greater than or equal to 1]",
            )
    if sum(map(len, request.request_items.values())) > MAX_WRITES:
        raise invalid("Too many items requested for the BatchWriteItem call")
    writes = [write_of(name, one) for name, several in request.request_items.items() for one in several]

    def work(writer: Writer) -> Answer:
        bill = Bill(request.return_consumed_capacity)
        pending = [write.prepare(writer, know_old=False) for write in writes]
        refuse_duplicates(one.store_key for one in pending)
        for one in pending:
            one.carry_out(writer, context.now)
            bill.add_write(one.table, one.changed)
        return bill.on_many({"UnprocessedItems": {}})

    return Write(work)


def write_of(name: str, request: WriteRequest) -> ItemWrite:
    """One entry of a batch."""
    put, delete = request.put_request, request.delete_request
    if put is not None and delete is None:
        return Put(table_name(name), checked_item(put.item))
    if delete is not None and put is None:
        return Delete(table_name(name), settle_item(delete.key))
    raise invalid(
        "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes"
        if put is not None
        else "Supplied WriteRequest is empty, must contain a PutRequest or a DeleteRequest"
    )
