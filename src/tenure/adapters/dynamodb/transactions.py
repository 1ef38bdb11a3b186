"""TransactWriteItems and TransactGetItems, which access several items atomically."""

from typing import Any

from tenure.adapters.dynamodb import clauses, values
from tenure.adapters.dynamodb.batches import reject_duplicates
from tenure.adapters.dynamodb.capacity import CapacityUsage, read_units, write_units
from tenure.adapters.dynamodb.errors import ApiError, invalid
from tenure.adapters.dynamodb.expressions.path_tree import project
from tenure.adapters.dynamodb.expressions.substitutions import Substitutions
from tenure.adapters.dynamodb.items import checked_item
from tenure.adapters.dynamodb.operation import Answer, Read, Write
from tenure.adapters.dynamodb.schema import find_table, table_name
from tenure.adapters.dynamodb.values import canonicalize_item, item_size
from tenure.adapters.dynamodb.writes import Check, Delete, Put, UpdateWithin
lazy from tenure.adapters.dynamodb.operation import RequestContext
lazy from tenure.adapters.dynamodb.schema import Table
lazy from tenure.adapters.dynamodb.shapes import TransactGetItems, TransactWriteItem, TransactWriteItems
lazy from tenure.adapters.dynamodb.values import Item
lazy from tenure.adapters.dynamodb.writes import ItemWrite, Pending
lazy from tenure.adapters.space import Reader, Writer

__all__ = ["retry_response", "transact_get_items", "transact_write_items"]

MAX_BYTES = 4 * 1024 * 1024
CANCELLATION_CODES = {
    "ConditionalCheckFailedException": "ConditionalCheckFailed",
    "ValidationException": "ValidationError",
}
DUPLICATE_ITEM_ERROR = "Transaction request cannot include multiple operations on one item"


def transact_write_items(request: TransactWriteItems, context: RequestContext) -> Write:
    """Apply several writes atomically, if all their conditions hold."""
    writes = [parse_write_action(entry) for entry in request.transact_items]
    if sum(item_size(write.key) for write in writes) > MAX_BYTES:
        raise invalid("Member must have total transaction size less than or equal to 4 MB")

    def work(writer: Writer) -> Answer:
        tables = [find_table(writer, write.table) for write in writes]
        for table, write in zip(tables, writes, strict=True):
            table.check_not_empty(write.key)
        # Check only the valid keys for duplicates. Invalid keys are reported below, as cancellation reasons.
        reject_duplicates(
            (
                table.store_key(write.key)
                for table, write in zip(tables, writes, strict=True)
                if key_matches_schema(table, write)
            ),
            DUPLICATE_ITEM_ERROR,
        )
        decided: list[Pending] = []
        reasons: list[dict[str, Any]] = []
        for table, write in zip(tables, writes, strict=True):
            try:
                decided.append(write.decide(writer, table))
                reasons.append({"Code": "None"})
            except ApiError as error:
                reasons.append(reason(error))
        if len(decided) < len(writes):
            raise cancellation_error(reasons)
        usage = CapacityUsage(request.return_consumed_capacity, transaction=True)
        for pending, write in zip(decided, writes, strict=True):
            if isinstance(write, Check):
                usage.add(pending.table, write_units(pending.changed.old_size), write=True)
            else:
                pending.carry_out(writer, context.now)
                usage.add_write(pending.table, pending.changed)
        return usage.add_to_multi_table_response({})

    return Write(work)


def key_matches_schema(table: Any, write: ItemWrite) -> bool:
    """Whether a write's key matches the table's key schema."""
    return all(kind in write.key.get(name, ()) for name in table.key.names() for kind in (table.kinds[name],))


def reason(error: ApiError) -> dict[str, Any]:
    """Convert an action's error to a cancellation reason."""
    return {"Code": CANCELLATION_CODES[error.name], "Message": error.message, **error.members}


def cancellation_error(reasons: list[dict[str, Any]]) -> ApiError:
    """Build the error for a cancelled transaction, with a reason for each action."""
    codes = ", ".join(reason["Code"] for reason in reasons)
    return ApiError(
        "TransactionCanceledException",
        f"Transaction cancelled, please refer cancellation reasons for specific reasons [{codes}]",
        members={"CancellationReasons": reasons},
    )


def parse_write_action(entry: TransactWriteItem) -> ItemWrite:
    """Validate one transaction action and convert it to a write."""
    given = [action for action in (entry.put, entry.delete, entry.update, entry.condition_check) if action is not None]
    if len(given) != 1:
        raise invalid(
            "TransactItems can only contain one of Check, Put, Update or Delete"
            if given
            else "Invalid Request: TransactWriteRequest should contain Delete or Put or Update request"
        )
    (action,) = given
    substitutions = Substitutions(action.expression_attribute_names, action.expression_attribute_values)
    update = None if entry.update is None else clauses.update(entry.update.update_expression, substitutions)
    condition = clauses.condition(action, substitutions)
    substitutions.finish()
    name = table_name(action.table_name)
    return_old = action.return_values_on_condition_check_failure == "ALL_OLD"
    if entry.put is not None:
        return Put(name, checked_item(entry.put.item), condition, return_old)
    key = canonicalize_item(action.key)  # type: ignore[union-attr] # every action except Put has a key
    if update is not None:
        return UpdateWithin(name, key, condition, return_old, update=update)
    return (Delete if entry.delete is not None else Check)(name, key, condition, return_old)


def transact_get_items(request: TransactGetItems, _: RequestContext) -> Read:
    """Read several items from one consistent state."""
    gets = [entry.get for entry in request.transact_items]
    projections = []
    for entry in gets:
        canonicalize_item(entry.key)
        given = clauses.parse_substitutions(
            entry.expression_attribute_names, None, {"ProjectionExpression": entry.projection_expression}
        )
        projections.append(clauses.projection(entry.projection_expression, None, given))
        given.finish()

    def work(reader: Reader) -> Answer:
        usage = CapacityUsage(request.return_consumed_capacity, transaction=True)
        tables = [find_table(reader, table_name(entry.table_name)) for entry in gets]
        store_keys = store_keys_of(tables, [entry.key for entry in gets])
        reject_duplicates(store_keys, DUPLICATE_ITEM_ERROR)
        responses: list[dict[str, Any]] = []
        for table, store_key, branch in zip(tables, store_keys, projections, strict=True):
            record = reader.get(store_key)
            usage.add(table, read_units(0 if record is None else values.recorded_size(record), consistent=True))
            item: Any = None
            if record is not None:
                item = values.raw_json(record) if branch is None else project(values.load(record), branch)
            responses.append({"Item": item} if item else {})
        return usage.add_to_multi_table_response({"Responses": responses})

    return Read(work)


def store_keys_of(tables: list[Table], given: list[Item]) -> list[bytes]:
    """Return the store keys of these items.

    Raises:
        ApiError: a key is empty, or does not match its table's key schema.
    """
    store_keys: list[bytes] = []
    reasons: list[dict[str, Any]] = []
    for table, key in zip(tables, given, strict=True):
        table.check_not_empty(key)
        try:
            table.check_key(key)
        except ApiError as error:
            reasons.append(reason(error))
        else:
            store_keys.append(table.store_key(key))
            reasons.append({"Code": "None"})
    if len(store_keys) < len(given):
        raise cancellation_error(reasons)
    return store_keys


def retry_response(request: TransactWriteItems) -> Answer:
    """Build the response for a transaction retried with the same client token. The retry is billed as a read."""
    usage = CapacityUsage(request.return_consumed_capacity, transaction=True)
    for entry in request.transact_items:
        action = entry.put or entry.delete or entry.update or entry.condition_check
        assert action is not None
        usage.add_units(table_name(action.table_name), 1)
    return usage.add_to_multi_table_response({})
