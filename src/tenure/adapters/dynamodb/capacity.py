"""Computes the capacity units that AWS would bill. They are reported on request and never enforced."""

from typing import Any

from tenure.adapters.dynamodb.values import item_size
lazy from tenure.adapters.dynamodb.schema import Index, Table
lazy from tenure.adapters.dynamodb.stored_items import Changed
lazy from tenure.adapters.dynamodb.values import Item

__all__ = ["CapacityUsage", "read_units", "write_units"]

READ_UNIT_BYTES = 4096
WRITE_UNIT_BYTES = 1024


def read_units(size: int, *, consistent: bool) -> float:
    """Return the capacity units for reading `size` bytes."""
    units = max(1, -(-size // READ_UNIT_BYTES))
    return units if consistent else units / 2


def write_units(size: int) -> int:
    """Return the capacity units for writing `size` bytes."""
    return max(1, -(-size // WRITE_UNIT_BYTES))


class CapacityUsage:
    """The capacity that one request used in each table and index."""

    def __init__(self, wanted: str | None, *, transaction: bool = False) -> None:
        """Create an empty bill. `wanted` is the request's ReturnConsumedCapacity.

        For a transaction, the units are doubled and are also reported as read or write units.
        """
        self.wanted = wanted not in {None, "NONE"}
        self.detailed = wanted == "INDEXES"
        self.transaction = transaction
        self.tables: dict[str, dict[Index | None, float]] = {}
        self.kinds: dict[str, str] = {}

    def add(self, table: Table, units: float, index: Index | None = None, *, write: bool = False) -> None:
        """Add capacity units to a table or one of its indexes."""
        self.add_units(table.name, units, index, write=write)

    def add_units(self, table: str, units: float, index: Index | None = None, *, write: bool = False) -> None:
        """Like `add`, but takes the table's name."""
        if not self.wanted:
            return
        used = self.tables.setdefault(table, {})
        used[index] = used.get(index, 0.0) + (2 * units if self.transaction else units)
        self.kinds[table] = "WriteCapacityUnits" if write else "ReadCapacityUnits"

    def add_write(self, table: Table, changed: Changed) -> None:
        """Add the capacity consumed by writing an item, for the table and for each affected index."""
        if not self.wanted:
            return
        self.add(table, write_units(max(changed.old_size, changed.new_size)), write=True)
        for index in table.indexes:
            old, new = index_projection(table, index, changed.old), index_projection(table, index, changed.new)
            if old != new:
                sizes = [item_size(item) for item in (old, new) if item is not None]
                # An entry whose key changes counts as one deletion and one insertion.
                moved = (
                    old is not None and new is not None and any(old[name] != new[name] for name in index.key.names())
                )
                units = sum(map(write_units, sizes)) if moved else write_units(max(sizes))
                self.add(table, units, index, write=True)

    def entries(self) -> list[dict[str, Any]]:
        """Return one ConsumedCapacity entry for each table."""
        return [self.describe_table_usage(name, used) for name, used in self.tables.items()]

    def describe_table_usage(self, name: str, used: dict[Index | None, float]) -> dict[str, Any]:
        """Build the ConsumedCapacity entry for one table."""
        entry: dict[str, Any] = {"TableName": name, **self.units(name, sum(used.values()))}
        if self.detailed:
            entry["Table"] = self.units(name, used.get(None, 0.0))
            for index, units in used.items():
                if index is not None:
                    kind = "GlobalSecondaryIndexes" if index.everywhere else "LocalSecondaryIndexes"
                    entry.setdefault(kind, {})[index.name] = self.units(name, units)
        return entry

    def units(self, name: str, units: float) -> dict[str, float]:
        """Format capacity units for the response."""
        return {"CapacityUnits": units, **({self.kinds[name]: units} if self.transaction else {})}

    def on(self, answer: dict[str, Any]) -> dict[str, Any]:
        """Add the consumed capacity to the response of a single-table operation, if the client asked for it."""
        if self.wanted and self.tables:
            (answer["ConsumedCapacity"],) = self.entries()
        return answer

    def add_to_multi_table_response(self, answer: dict[str, Any]) -> dict[str, Any]:
        """Add the consumed capacity to the response of a multi-table operation, if the client asked for it."""
        if self.wanted:
            answer["ConsumedCapacity"] = self.entries()
        return answer


def index_projection(table: Table, index: Index, item: Item | None) -> Item | None:
    """Return the item's projection in an index, or None if the item is not in the index."""
    if item is None or any(name not in item for name in index.key.names()):
        return None
    return projected_attributes(table, index, item)


def projected_attributes(table: Table, index: Index, item: Item) -> Item:
    """Return the attributes of an item that are projected into an index."""
    if index.projection == "ALL":
        return item
    names = {*table.key.names(), *index.key.names(), *index.attributes}
    return {name: value for name, value in item.items() if name in names}
