"""Backfills a new index with entries for existing items.

Once an index is defined, all later writes keep it up to date, so a single pass over the table is enough. The pass runs
in batches, and repeating a batch is harmless.
"""

import msgspec

from tenure.adapters.dynamodb import keys, values
from tenure.adapters.dynamodb.schema import prefix, save_table, scan_in_batches
from tenure.adapters.dynamodb.stored_items import PREFIX_BYTES
lazy from tenure.adapters.dynamodb.schema import Table
lazy from tenure.adapters.space import Writer

__all__ = ["BATCH_ITEMS", "index_batch", "mark_backfilled"]

BATCH_ITEMS = 500  # items per batch
BATCH_BYTES = 4 << 20  # limit on the size of one batch's entries


def index_batch(writer: Writer, table: Table, after: bytes | None) -> bytes | None:
    """Index the batch of items that follows the key `after`. Returns the last key indexed, or None when done."""
    start = prefix(table.number)
    first = start if after is None else after + b"\x00"
    size = 0
    for number, (store_key, record) in enumerate(scan_in_batches(writer, first, keys.prefix_end(start)), 1):
        for entry, value in table.entries(values.load(record), store_key[PREFIX_BYTES:]).items():
            size += len(entry)
            if writer.get(entry) is None:
                writer.put(entry, value)
        if number == BATCH_ITEMS or size > BATCH_BYTES:
            return store_key
    return None


def mark_backfilled(writer: Writer, table: Table) -> Table:
    """Mark all of the table's indexes as fully backfilled."""
    done = msgspec.structs.replace(
        table,
        indexes=tuple(msgspec.structs.replace(index, complete=True) for index in table.indexes),
        expiry=None if table.expiry is None else msgspec.structs.replace(table.expiry, complete=True),
    )
    save_table(writer, done)
    return done
