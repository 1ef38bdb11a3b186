"""Replaces an item in the store, together with its index entries."""

from typing import NamedTuple

from tenure.adapters.dynamodb import streams, values
from tenure.adapters.dynamodb.schema import NUMBER_BYTES, RECORD_PREFIX
lazy from tenure.adapters.dynamodb.schema import Table
lazy from tenure.adapters.dynamodb.values import Item
lazy from tenure.adapters.space import Writer

__all__ = ["Changed", "replace"]

PREFIX_BYTES = len(RECORD_PREFIX) + NUMBER_BYTES


class Changed(NamedTuple):
    """An item before and after a write."""

    old: Item | None
    new: Item | None
    old_size: int
    new_size: int


def replace(
    writer: Writer,
    table: Table,
    store_key: bytes,
    record: bytes | None,
    changed: Changed,
    now: float,
    *,
    expired: bool = False,
) -> None:
    """Replace `record` with `changed.new`, or delete it if `changed.new` is None. `expired` marks a TTL deletion."""
    old, new = changed.old, changed.new
    if new is not None:
        new_record = values.dump(new, changed.new_size)
        if new_record == record:
            return
        writer.put(store_key, new_record)
    elif record is None:
        return
    else:
        writer.delete(store_key)
    if table.indexes or table.expiry is not None:
        before = table.entries(old, store_key[PREFIX_BYTES:], former=True)
        after = table.entries(new, store_key[PREFIX_BYTES:])
        for entry in before.keys() - after.keys():
            writer.delete(entry)
        for entry in after.keys() - before.keys():
            writer.put(entry, after[entry])
    if table.stream is not None:
        streams.append_record(writer, table, old, new, now, expired=expired)
