"""Conditional single-item writes: the building blocks of every operation that modifies items."""

from dataclasses import dataclass

from tenure.adapters.dynamodb import values
from tenure.adapters.dynamodb.errors import condition_failed, invalid
from tenure.adapters.dynamodb.expressions.updates import item_too_large_error
from tenure.adapters.dynamodb.schema import find_table
from tenure.adapters.dynamodb.stored_items import Changed, replace
from tenure.adapters.dynamodb.values import MAX_ITEM_BYTES, item_size
lazy from tenure.adapters.dynamodb.expressions.conditions import Predicate
lazy from tenure.adapters.dynamodb.expressions.updates import Update
lazy from tenure.adapters.dynamodb.schema import Table
lazy from tenure.adapters.dynamodb.values import Item
lazy from tenure.adapters.space import Reader, Writer

__all__ = ["Check", "Delete", "ItemWrite", "Pending", "Put", "UpdateWithin"]


@dataclass(frozen=True, slots=True)
class ItemWrite:
    """Base class for a write to one item.

    Attributes:
        table: the table's name.
        key: the item's primary key or, for a `Put`, the whole item.
        condition: a predicate that the existing item must satisfy.
        return_old_on_failure: whether to include the existing item in the error if the condition fails.
    """

    table: str
    key: Item
    condition: Predicate | None = None
    return_old_on_failure: bool = False

    def check(self, table: Table) -> None:
        """Reject a key that does not match the table's key schema."""
        table.check_key(self.key)

    def result(self, table: Table, old: Item | None) -> Item | None:
        """Return the item that replaces `old`. A result of None deletes the item."""
        raise NotImplementedError

    def prepare(self, reader: Reader, *, know_old: bool = True) -> Pending:
        """Validate the write against the current state and compute its result, without applying it.

        Raises:
            ApiError: the table does not exist, the key does not match its schema, or the condition is false.
        """
        return self.decide(reader, find_table(reader, self.table), know_old=know_old)

    def decide(self, reader: Reader, table: Table, *, know_old: bool = True) -> Pending:
        """Like `prepare`, but with the table given. Without `know_old`, the old item is decoded only if needed."""
        self.check(table)
        store_key = table.store_key(self.key)
        record = reader.get(store_key)
        old = None
        if record is not None and (
            know_old or self.condition is not None or table.indexes or table.expiry or table.stream
        ):
            old = values.load(record)
        if self.condition is not None and not self.condition(old or {}):
            raise condition_failed(old if self.return_old_on_failure else None)
        new = self.result(table, old)
        old_size = 0 if record is None else values.recorded_size(record)
        return Pending(table, store_key, record, Changed(old, new, old_size, 0 if new is None else item_size(new)))


@dataclass(frozen=True, slots=True)
class Pending:
    """A write that has been validated but not yet applied."""

    table: Table
    store_key: bytes
    record: bytes | None
    changed: Changed

    def carry_out(self, writer: Writer, now: float, *, expired: bool = False) -> None:
        """Apply the write, in the transaction that prepared it. `now` is the timestamp for the stream record."""
        replace(writer, self.table, self.store_key, self.record, self.changed, now, expired=expired)


@dataclass(frozen=True, slots=True)
class Put(ItemWrite):
    """Creates or replaces an item."""

    def check(self, table: Table) -> None:
        """Reject an item with missing or invalid key attributes."""
        table.check_item(self.key)

    def result(self, table: Table, old: Item | None) -> Item | None:
        """Return the new item."""
        return self.key


@dataclass(frozen=True, slots=True)
class Delete(ItemWrite):
    """Deletes an item."""

    def result(self, table: Table, old: Item | None) -> Item | None:
        """Return None: the item is deleted."""
        return None


@dataclass(frozen=True, slots=True)
class Check(ItemWrite):
    """Checks a condition without changing the item."""

    def result(self, table: Table, old: Item | None) -> Item | None:
        """Return the old item."""
        return old


@dataclass(frozen=True, slots=True, kw_only=True)
class UpdateWithin(ItemWrite):
    """Changes attributes of an item."""

    update: Update

    def check(self, table: Table) -> None:
        """Reject an invalid key, or an update to a key attribute."""
        table.check_key(self.key)
        for name in table.key.names():
            if name in self.update.names:
                raise invalid(
                    "One or more parameter values were invalid: "
                    f"Cannot update attribute {name}. This attribute is part of the key"
                )

    def result(self, table: Table, old: Item | None) -> Item | None:
        """Return the updated item. A missing item is created, unless the update only removes values."""
        if old is None and not self.update.creates_missing_item:
            return None
        new = self.update.applied(old, self.key)
        if item_size(new) > MAX_ITEM_BYTES:
            raise item_too_large_error()
        table.check_index_keys(new, old)
        return new
