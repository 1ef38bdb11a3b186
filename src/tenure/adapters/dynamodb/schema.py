"""Table schemas, and the layout of tables' keys in the store.

Each table and index has a numeric id (`number`), which prefixes its keys and is never reused. Dropping a table or index
only marks its id as dropped; `Maintenance` deletes the data later. Below, a *position* consists of the hash of the
partition key, the partition key itself, and the sort key.

    T name                               a table's description
    C                                    the last id allocated
    G id                                 marks an id whose data is waiting to be deleted
    D id position                        an item
    D id index-position item-position    an index entry; its value is the offset of item-position in the key
    N D id                               the item count and total size of a large table
    A or K, period, digest               a record used to detect retries (see `deduplication`)
"""

import re
from functools import lru_cache
from itertools import islice
from typing import Literal
lazy from collections.abc import Iterator

import msgspec
from msgspec import Struct

from tenure.adapters.dynamodb import keys
from tenure.adapters.dynamodb.errors import invalid, not_found
from tenure.adapters.dynamodb.shapes import constraint_error
from tenure.adapters.dynamodb.values import value_size
lazy from tenure.adapters.dynamodb.values import Item, Value
lazy from tenure.adapters.space import Reader, Writer

__all__ = [
    "Index",
    "KeyNames",
    "Table",
    "allocate_number",
    "find_table",
    "save_table",
    "scan_in_batches",
    "table_name",
    "tables",
]

TABLE_PREFIX = b"T"
LAST_NUMBER_KEY = b"C"
DROPPED_PREFIX = b"G"
RECORD_PREFIX = b"D"
NUMBER_BYTES = 4
OFFSET_BYTES = 2
SCAN_BATCH_SIZE = 32
MAX_OFFSET = (1 << (8 * OFFSET_BYTES)) - 1

MAX_PARTITION_BYTES = 2048
MAX_SORT_KEY_BYTES = 1024
MIN_NAME, MAX_NAME = 3, 255
NAME_PATTERN = re.compile(rf"[a-zA-Z0-9_.\-]{{{MIN_NAME},{MAX_NAME}}}", re.ASCII)
ARN = re.compile(r"arn:aws[a-z-]*:dynamodb:[^:]*:[^:]*:table/([^/]+)(?:/.*)?", re.ASCII)
KEY_MISMATCH_ERROR = "The provided key element does not match the schema"
EMPTY_KEY_ERROR = "The AttributeValue for a key attribute cannot contain an empty"
KEY_TYPE_NAMES = {"S": "string", "B": "binary"}

Kind = Literal["S", "N", "B"]


class KeyNames(Struct, frozen=True):
    """The attribute names of a partition key and an optional sort key."""

    partition: str
    sort: str | None = None

    def names(self) -> tuple[str, ...]:
        """Return the name of the partition key, followed by that of the sort key, if any."""
        return (self.partition,) if self.sort is None else (self.partition, self.sort)


class Index(Struct, frozen=True):
    """A secondary index."""

    name: str
    number: int
    key: KeyNames
    everywhere: bool  # true for a global index, false for a local one
    projection: Literal["ALL", "KEYS_ONLY", "INCLUDE"] = "ALL"
    attributes: tuple[str, ...] = ()
    complete: bool = True  # false while existing items are being backfilled
    units: tuple[int, int] = (0, 0)
    most_requests: tuple[int, int] | None = None
    warm_units: tuple[int, int] | None = None


class Expiry(Struct, frozen=True):
    """A table's TTL attribute, and the internal index that sorts items by it."""

    attribute: str
    number: int
    complete: bool = True


class Stream(Struct, frozen=True):
    """A table's stream settings."""

    number: int
    view: Literal["KEYS_ONLY", "NEW_IMAGE", "OLD_IMAGE", "NEW_AND_OLD_IMAGES"]
    label: str
    enabled: bool = True


class Table(Struct, frozen=True):
    """A table's schema and settings.

    Older releases must be able to read this record after a downgrade. They ignore unknown fields, and drop them when
    they update the table. A new field must therefore have a default, and stored items must not depend on it.
    """

    name: str
    id: str
    created: float
    number: int
    key: KeyNames
    kinds: dict[str, Kind]
    indexes: tuple[Index, ...] = ()
    expiry: Expiry | None = None
    stream: Stream | None = None
    units: tuple[int, int] = (0, 0)
    on_demand_since: float | None = None
    protected: bool = False
    table_class: str | None = None
    tags: dict[str, str] = {}
    most_requests: tuple[int, int] | None = None
    warm_units: tuple[int, int] | None = None

    def index(self, name: str) -> Index:
        """Return the named index.

        Raises:
            ApiError: the table has no such index.
        """
        for index in self.indexes:
            if index.name == name:
                return index
        raise invalid(f"The table does not have the specified index: {name}")

    def store_key(self, key: Item) -> bytes:
        """Convert an item's validated primary key to its store key."""
        return prefix(self.number) + self.position(self.key, key)

    def position(self, names: KeyNames, item: Item) -> bytes:
        """Return the part of a store key that comes from the item's attributes."""
        position = keys.encode_attribute(*type_and_content(item[names.partition]))
        position = keys.partition_hash(position) + position
        return position if names.sort is None else position + keys.encode_attribute(*type_and_content(item[names.sort]))

    def key_of(self, item: Item) -> Item:
        """Return the key of an item."""
        return {name: item[name] for name in self.key.names()}

    def check_key(self, key: Item) -> None:
        """Reject a key that does not match the table's key schema."""
        names = self.key.names()
        if len(key) != len(names):
            raise invalid(KEY_MISMATCH_ERROR)
        for name in names:
            if self.kinds[name] not in key.get(name, ()):
                raise invalid(KEY_MISMATCH_ERROR)
        self.check_sizes(key)

    def check_item(self, item: Item) -> None:
        """Reject an item that lacks a primary key attribute, or has an invalid table or index key."""
        for name in self.key.names():
            value = item.get(name)
            if value is None:
                raise invalid(f"One or more parameter values were invalid: Missing the key {name} in the item")
            if self.kinds[name] not in value:
                (actual,) = value
                raise invalid(
                    "One or more parameter values were invalid: "
                    f"Type mismatch for key {name} expected: {self.kinds[name]} actual: {actual}"
                )
        self.check_sizes(item)
        self.check_index_keys(item)

    def check_index_keys(self, item: Item, old: Item | None = None) -> None:
        """Reject an item with an invalid index key.

        For an update, pass the previous item as `old`. An item that predates the index may already have an invalid key.
        As on AWS, an update that keeps such a key is rejected too, and gets its own error message.
        """
        for index in self.indexes:
            for name in index.key.names():
                value = item.get(name)
                if value is None:
                    continue
                fault = self.index_key_error(index, name, value)
                if fault is not None:
                    raise invalid(
                        fault
                        if old is None or old.get(name) != value
                        else self.unchanged_index_key_message(name, value)
                    )

    def index_key_error(self, index: Index, name: str, value: Value) -> str | None:
        """Return why `value` is invalid for the index's key attribute `name`, or None if it is valid."""
        ((actual, content),) = value.items()
        if actual != self.kinds[name]:
            return (
                f"One or more parameter values were invalid: Type mismatch for Index Key {name} "
                f"Expected: {self.kinds[name]} Actual: {actual} IndexName: {index.name}"
            )
        if not content:
            return (
                "One or more parameter values are not valid. A value specified for a secondary index key is not "
                f"supported. {EMPTY_KEY_ERROR} {KEY_TYPE_NAMES[actual]} value. IndexName: {index.name}, IndexKey: "
                f"{name}"
            )
        return size_error(value, sort=name == index.key.sort)

    def unchanged_index_key_message(self, name: str, value: Value) -> str:
        """Return AWS's message for an update that leaves an invalid index key unchanged."""
        ((actual, content),) = value.items()
        if actual != self.kinds[name]:
            return "The update expression attempted to update the secondary index key to unsupported type"
        if content:
            return "The update expression attempted to update the secondary index key beyond allowed size limits"
        return (
            "One or more parameter values are not valid. The update expression attempted to update a secondary index "
            f"key to a value that is not supported. {EMPTY_KEY_ERROR} {KEY_TYPE_NAMES[actual]} value."
        )

    def check_sizes(self, key: Item) -> None:
        """Reject primary key attributes that are empty or too long."""
        self.check_not_empty(key)
        for name in self.key.names():
            check_size(key[name], sort=name == self.key.sort)

    def check_not_empty(self, key: Item) -> None:
        """Reject empty primary key attributes. Missing or mistyped attributes are ignored."""
        for name in self.key.names():
            if key.get(name, {}).get(kind := self.kinds[name]) == "":
                raise invalid(
                    f"One or more parameter values are not valid. {EMPTY_KEY_ERROR} {KEY_TYPE_NAMES[kind]} value. "
                    f"Key: {name}"
                )

    def entries(self, item: Item | None, position: bytes, *, former: bool = False) -> dict[bytes, bytes]:
        """Return the index entries for the item at `position`. An index omits items without a valid index key.

        Older releases checked only the type of an index key, so they also indexed some invalid keys. Pass `former` to
        include those entries, so that they can be deleted with the item.
        """
        entries: dict[bytes, bytes] = {}
        if item is None:
            return entries
        for index in self.indexes:
            key = [(name, item[name]) for name in index.key.names() if self.kinds[name] in item.get(name, ())]
            if len(key) < len(index.key.names()):
                continue
            if former or all(self.index_key_error(index, name, value) is None for name, value in key):
                entry = prefix(index.number) + self.position(index.key, item)
                if len(entry) <= MAX_OFFSET:
                    entries[entry + position] = len(entry).to_bytes(OFFSET_BYTES, "big")
        if self.expiry is not None and "N" in (expiry := item.get(self.expiry.attribute, {})):
            entry = prefix(self.expiry.number) + keys.encode_attribute("N", expiry["N"])
            entries[entry + position] = len(entry).to_bytes(OFFSET_BYTES, "big")
        return entries

    def behind(self, entry: bytes, value: bytes) -> bytes:
        """Return the store key of the item that an index entry refers to."""
        return prefix(self.number) + entry[int.from_bytes(value, "big") :]


def check_size(value: Value, *, sort: bool) -> None:
    fault = size_error(value, sort=sort)
    if fault is not None:
        raise invalid(fault)


def size_error(value: Value, *, sort: bool) -> str | None:
    """Return an error message if a key attribute is too long, otherwise None."""
    size = value_size(value)
    if sort and size > MAX_SORT_KEY_BYTES:
        return (
            "One or more parameter values were invalid: "
            f"Aggregated size of all range keys has exceeded the size limit of {MAX_SORT_KEY_BYTES} bytes"
        )
    if size > MAX_PARTITION_BYTES:
        return (
            "One or more parameter values were invalid: "
            f"Size of hashkey has exceeded the maximum size limit of{MAX_PARTITION_BYTES} bytes"
        )
    return None


def type_and_content(value: Value) -> tuple[str, str]:
    """Return a key attribute's type and content."""
    ((kind, content),) = value.items()
    return kind, content


def prefix(number: int) -> bytes:
    """Return the key prefix for the table or index with this number."""
    return RECORD_PREFIX + number.to_bytes(NUMBER_BYTES, "big")


@lru_cache(1024)
def table_name(given: str) -> str:
    """Validate a table name or ARN, and return the name.

    Raises:
        ApiError: the name is invalid.
    """
    if match := ARN.fullmatch(given):
        given = match[1]
    if NAME_PATTERN.fullmatch(given) is None:
        constraint = "Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+"
        if len(given) < MIN_NAME:
            constraint = f"Member must have length greater than or equal to {MIN_NAME}"
        elif len(given) > MAX_NAME:
            constraint = f"Member must have length less than or equal to {MAX_NAME}"
        raise constraint_error("tableName", given, constraint)
    return given


@lru_cache(1024)
def decode_table(record: bytes) -> Table:
    """Decode a table's stored record."""
    return msgspec.json.decode(record, type=Table)


def find_table(reader: Reader, name: str, message: str = "Requested resource not found") -> Table:
    """Return the named table.

    Raises:
        ApiError: the table does not exist.
    """
    record = reader.get(TABLE_PREFIX + name.encode())
    if record is None:
        raise not_found(message)
    return decode_table(record)


def save_table(writer: Writer, table: Table) -> None:
    """Store a new or changed table description."""
    writer.put(TABLE_PREFIX + table.name.encode(), msgspec.json.encode(table))


def drop_table(writer: Writer, table: Table) -> None:
    """Delete a table's description, and schedule its data for deletion."""
    writer.delete(TABLE_PREFIX + table.name.encode())
    schedule_purge(writer, table.number)
    for index in table.indexes:
        schedule_purge(writer, index.number)
    if table.expiry is not None:
        schedule_purge(writer, table.expiry.number)
    if table.stream is not None:
        schedule_purge(writer, table.stream.number)


def schedule_purge(writer: Writer, number: int) -> None:
    """Schedule the data of the table, index or stream with this number for deletion."""
    writer.put(DROPPED_PREFIX + number.to_bytes(NUMBER_BYTES, "big"), b"")


def tables(reader: Reader, after: str = "") -> Iterator[Table]:
    """Yield the tables in name order, starting after `after`."""
    first = TABLE_PREFIX + after.encode() + b"\x00" if after else TABLE_PREFIX
    for _, record in reader.items(first, keys.prefix_end(TABLE_PREFIX)):
        yield decode_table(record)


def scan_in_batches(reader: Reader, first: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
    """Yield the pairs with first <= key < end. Fetches them in small batches, because values can be large."""
    while True:
        key, count = first, 0
        for key, value in islice(reader.items(first, end), SCAN_BATCH_SIZE):
            count += 1
            yield key, value
        if count < SCAN_BATCH_SIZE:
            return
        first = key + b"\x00"


def allocate_number(writer: Writer) -> int:
    """Allocate an unused number for a table or index."""
    number = int.from_bytes(writer.get(LAST_NUMBER_KEY) or b"", "big") + 1
    writer.put(LAST_NUMBER_KEY, number.to_bytes(NUMBER_BYTES, "big"))
    return number
