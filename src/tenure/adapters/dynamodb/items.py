"""GetItem, PutItem, UpdateItem and DeleteItem."""

from tenure.adapters.dynamodb import clauses, values
from tenure.adapters.dynamodb.capacity import CapacityUsage, read_units
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions.path_tree import project
from tenure.adapters.dynamodb.operation import Answer, Read, Write
from tenure.adapters.dynamodb.schema import find_table, table_name
from tenure.adapters.dynamodb.values import MAX_ITEM_BYTES, canonicalize_item, item_size
from tenure.adapters.dynamodb.writes import Delete, Put, UpdateWithin
lazy from tenure.adapters.dynamodb.operation import RequestContext
lazy from tenure.adapters.dynamodb.shapes import DeleteItem, GetItem, PutItem, SingleWrite, UpdateItem
lazy from tenure.adapters.dynamodb.values import Item
lazy from tenure.adapters.dynamodb.writes import ItemWrite, Pending
lazy from tenure.adapters.space import Reader, Writer

__all__ = ["delete_item", "get_item", "put_item", "update_item"]


def get_item(request: GetItem, _: RequestContext) -> Read:
    """Read one item, or a projection of it."""
    name = table_name(request.table_name)
    key = canonicalize_item(request.key)
    projection = clauses.wanted(request)
    consistent = bool(request.consistent_read)

    def work(reader: Reader) -> Answer:
        table = find_table(reader, name)
        table.check_key(key)
        record = reader.get(table.store_key(key))
        answer: Answer = {}
        if record is not None:
            answer["Item"] = values.raw_json(record) if projection is None else project(values.load(record), projection)
        usage = CapacityUsage(request.return_consumed_capacity)
        usage.add(table, read_units(0 if record is None else values.recorded_size(record), consistent=consistent))
        return usage.on(answer)

    return Read(work, consistent)


def put_item(request: PutItem, context: RequestContext) -> Write:
    """Create or replace an item."""
    item = checked_item(request.item)
    check_return_values(request)
    condition = clauses.parse_write_condition(request)
    return_old = request.return_values_on_condition_check_failure == "ALL_OLD"
    return build_single_write(request, context, Put(table_name(request.table_name), item, condition, return_old))


def delete_item(request: DeleteItem, context: RequestContext) -> Write:
    """Delete an item."""
    key = canonicalize_item(request.key)
    check_return_values(request)
    condition = clauses.parse_write_condition(request)
    return_old = request.return_values_on_condition_check_failure == "ALL_OLD"
    return build_single_write(request, context, Delete(table_name(request.table_name), key, condition, return_old))


def update_item(request: UpdateItem, context: RequestContext) -> Write:
    """Change attributes of an item."""
    key = canonicalize_item(request.key)
    update, condition = clauses.parse_update_and_condition(request)
    return_old = request.return_values_on_condition_check_failure == "ALL_OLD"
    return build_single_write(
        request, context, UpdateWithin(table_name(request.table_name), key, condition, return_old, update=update)
    )


def checked_item(item: object) -> Item:
    """Return a new item in canonical form, and check its size."""
    canonical = canonicalize_item(item)
    if item_size(canonical) > MAX_ITEM_BYTES:
        raise invalid("Item size has exceeded the maximum allowed size")
    return canonical


def check_return_values(request: SingleWrite) -> None:
    """Validate ReturnValues for PutItem and DeleteItem, which allow only ALL_OLD or NONE."""
    if request.return_values not in {None, "NONE", "ALL_OLD"}:
        raise invalid("ReturnValues can only be ALL_OLD or NONE")


def build_single_write(request: SingleWrite, context: RequestContext, write: ItemWrite) -> Write:
    """Build the operation for a write outside of a batch or transaction."""
    return_values = request.return_values or "NONE"
    bill_wanted = request.return_consumed_capacity
    know_old = return_values != "NONE" or isinstance(write, UpdateWithin)

    def work(writer: Writer) -> Answer:
        pending = write.prepare(writer, know_old=know_old)
        pending.carry_out(writer, context.now)
        answer: Answer = {}
        if return_values != "NONE" and (attributes := returned_attributes(return_values, write, pending)):
            answer["Attributes"] = attributes
        if request.return_item_collection_metrics == "SIZE" and any(
            not index.everywhere for index in pending.table.indexes
        ):
            name = pending.table.key.partition
            answer["ItemCollectionMetrics"] = {
                "ItemCollectionKey": {name: write.key[name]},
                "SizeEstimateRangeGB": [0.0, 1.0],
            }
        usage = CapacityUsage(bill_wanted)
        usage.add_write(pending.table, pending.changed)
        return usage.on(answer)

    return Write(work)


def returned_attributes(wanted: str, write: ItemWrite, pending: Pending) -> Item | None:
    """Return the attributes that ReturnValues asks for."""
    old, new = pending.changed.old, pending.changed.new
    if wanted == "ALL_OLD":
        return old
    if wanted == "ALL_NEW":
        return new
    assert isinstance(write, UpdateWithin)
    item = old if wanted == "UPDATED_OLD" else new
    return None if item is None else write.update.touched(item)
