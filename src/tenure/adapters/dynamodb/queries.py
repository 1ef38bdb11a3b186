"""Query and Scan, which read a range of keys one page at a time.

Page limits apply to the items and bytes *read*, before filtering and projection, so an empty page is not necessarily
the last.
"""

from dataclasses import dataclass
from typing import Any
lazy from collections.abc import Callable, Iterator

from tenure.adapters.dynamodb import clauses, keys, old_parameters, values
from tenure.adapters.dynamodb.capacity import CapacityUsage, projected_attributes, read_units
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions import conditions, parser
from tenure.adapters.dynamodb.expressions.path_tree import project
from tenure.adapters.dynamodb.operation import Answer, Read
from tenure.adapters.dynamodb.ranges import Range, key_range, parse_key_tests
from tenure.adapters.dynamodb.schema import KEY_MISMATCH_ERROR, find_table, prefix, table_name
from tenure.adapters.dynamodb.values import canonicalize_item, item_size
lazy from tenure.adapters.dynamodb.expressions.conditions import Predicate
lazy from tenure.adapters.dynamodb.expressions.path_tree import Branch
lazy from tenure.adapters.dynamodb.operation import RequestContext
lazy from tenure.adapters.dynamodb.schema import Index, Table
lazy from tenure.adapters.dynamodb.shapes import Query, Reading, Scan
lazy from tenure.adapters.dynamodb.values import Item
lazy from tenure.adapters.space import Reader

__all__ = ["query", "scan"]

PAGE_BYTES = 1024 * 1024
MAX_KEY_TESTS = 2  # a partition key and a sort key
HASH_SPACE_SIZE = 1 << (8 * keys.HASH_BYTES)
INVALID_START_KEY_ERROR = "The provided starting key is invalid"
START_KEY_RANGE_ERROR = "The provided starting key is outside query boundaries based on provided conditions"

WRONG_SEGMENT_ERROR = "Invalid ExclusiveStartKey. Please use ExclusiveStartKey with correct Segment"


def query(request: Query, _: RequestContext) -> Read:
    """Read the items of one partition in sort key order."""
    old = {"KeyConditions": request.key_conditions, "QueryFilter": request.query_filter}
    parameters = ReadParameters(request, old, {"KeyConditionExpression": request.key_condition_expression})
    which = "KeyConditionExpression"
    if request.key_condition_expression is not None:
        tests = parse_key_tests(which, parser.condition(which, request.key_condition_expression), parameters.given)
    else:
        given = old_parameters.Values()
        tree = old_parameters.condition(request.key_conditions or {}, None, given)
        if tree is None:
            raise invalid(
                "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request."
            )
        tests = parse_key_tests("KeyConditions", tree, given)
    if len(tests) > MAX_KEY_TESTS:
        raise invalid(f"Conditions can be of length 1 or {MAX_KEY_TESTS} only")
    filtered = parameters.filter(request.query_filter)
    parameters.given.finish()

    def bounds(table: Table, index: Index | None) -> Range:
        names, number = (table.key, table.number) if index is None else (index.key, index.number)
        matching = key_range(which, table, names, number, tests)
        for name in filtered:
            if name in names.names():
                raise invalid(
                    f"Filter Expression can only contain non-primary key attributes: Primary key attribute: {name}"
                )
        return matching

    return parameters.read(bounds, backwards=request.scan_index_forward is False)


def scan(request: Scan, _: RequestContext) -> Read:
    """Read the items of a table or segment. Items in the same partition stay together, in order."""
    parameters = ReadParameters(request, {"ScanFilter": request.scan_filter}, {})
    parameters.filter(request.scan_filter)
    parameters.given.finish()
    segment, segments = request.segment, request.total_segments
    if (segment is None) != (segments is None):
        missing, given = ("TotalSegments", "Segment") if segments is None else ("Segment", "TotalSegments")
        raise invalid(
            f"The {missing} parameter is required but was not present in the request when parameter {given} is present"
        )
    if segment is None or segments is None:
        segment, segments = 0, 1
    if segment >= segments:
        raise invalid(
            "The Segment parameter is zero-based and must be less than parameter TotalSegments: "
            f"Segment: {segment} is not less than TotalSegments: {segments}"
        )

    def bounds(table: Table, index: Index | None) -> Range:
        start = prefix(table.number if index is None else index.number)
        # Divide the hash space evenly among the segments, rounding up.
        first, end = (-(-part * HASH_SPACE_SIZE // segments) for part in (segment, segment + 1))
        return Range(
            start + first.to_bytes(keys.HASH_BYTES, "big"),
            keys.prefix_end(start) if end == HASH_SPACE_SIZE else start + end.to_bytes(keys.HASH_BYTES, "big"),
        )

    message = (
        START_KEY_RANGE_ERROR
        if segments == 1
        else f"{WRONG_SEGMENT_ERROR}. TotalSegments: {segments} Segment: {segment}"
    )
    return parameters.read(bounds, backwards=False, scan=True, outside=message)


class ReadParameters:
    """The validated parameters that Query and Scan have in common."""

    def __init__(self, request: Reading, old: dict[str, Any], new: dict[str, str | None]) -> None:
        """Validate the request. `old` holds this operation's own legacy parameters, and `new` its own expressions."""
        self.request = request
        self.table = table_name(request.table_name)
        # KeyConditions may be combined with any expression except KeyConditionExpression.
        alone = {} if new.get("KeyConditionExpression") is not None else {"KeyConditions": None}
        clauses.reject_mixed_parameters(
            {
                **old,
                **alone,
                "AttributesToGet": request.attributes_to_get,
                "ConditionalOperator": request.conditional_operator,
            },
            {
                **new,
                "FilterExpression": request.filter_expression,
                "ProjectionExpression": request.projection_expression,
            },
        )
        if request.conditional_operator is not None and not any(old.values()):
            raise invalid("ConditionalOperator cannot be used without Filter or Expected")
        self.start = None if request.exclusive_start_key is None else canonicalize_item(request.exclusive_start_key)
        self.given = clauses.parse_substitutions(
            request.expression_attribute_names,
            request.expression_attribute_values,
            {
                "FilterExpression": request.filter_expression,
                **new,
                "ProjectionExpression": request.projection_expression,
            },
        )
        self.wanted = clauses.projection(request.projection_expression, request.attributes_to_get, self.given)
        self.predicate: Predicate | None = None
        self.check_select()

    def check_select(self) -> None:
        """Reject a Select that conflicts with the other parameters."""
        select, wanted = self.request.select, self.wanted
        if select == "SPECIFIC_ATTRIBUTES" and wanted is None:
            raise invalid(
                "One or more parameter values were invalid: "
                "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES"
            )
        if wanted is not None and select not in {None, "SPECIFIC_ATTRIBUTES"}:
            parameter = "AttributesToGet" if self.request.attributes_to_get is not None else "ProjectionExpression"
            raise invalid(f"Cannot specify the {parameter} when choosing to get {select}")
        if select == "ALL_PROJECTED_ATTRIBUTES" and self.request.index_name is None:
            raise invalid(
                "One or more parameter values were invalid: "
                "ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName"
            )

    def filter(self, old: dict[str, Any] | None) -> set[str]:
        """Prepare the filter. Returns the attributes that it reads."""
        text = self.request.filter_expression
        which = "FilterExpression"
        if text is not None:
            tree = parser.condition(which, text)
            self.predicate = conditions.bind(which, tree, self.given)
            return conditions.referenced_attributes(which, tree, self.given)
        if old:
            values = old_parameters.Values()
            tree_of_old = old_parameters.condition(old, self.request.conditional_operator, values)
            assert tree_of_old is not None
            self.predicate = conditions.bind("Filter", tree_of_old, values)
            return set(old)
        return set()

    def read(
        self,
        bounds: Callable[[Table, Index | None], Range],
        *,
        backwards: bool,
        scan: bool = False,
        outside: str = START_KEY_RANGE_ERROR,
    ) -> Read:
        """Read one page. `outside` is the error message for a starting key outside of `bounds`."""
        consistent = bool(self.request.consistent_read)

        def work(reader: Reader) -> Answer:
            table = find_table(reader, self.table)
            name = self.request.index_name
            index = None if name is None else table.index(name)
            if index is not None and index.everywhere and consistent:
                raise invalid("Consistent reads are not supported on global secondary indexes")
            if index is not None and not index.complete:
                raise invalid(f"Cannot read from backfilling global secondary index: {index.name}")
            first, end = bounds(table, index)
            if self.start is not None:
                position = start_position(table, index, self.start, scan=scan)
                if not first <= position or (end is not None and position >= end):
                    raise invalid(f"{INVALID_START_KEY_ERROR}: {outside}")
                first, end = (first, position) if backwards else (position + b"\x00", end)
            view = View(table, index, self.request.select, self.wanted)
            page = Page(self.request.limit, view, self.predicate, count_only=self.request.select == "COUNT")
            page.fill(records_in_range(reader, table, index, Range(first, end), backwards=backwards))
            answer = page.answer()
            usage = CapacityUsage(self.request.return_consumed_capacity)
            usage.add(table, read_units(page.size, consistent=consistent), index)
            return usage.on(answer)

        return Read(work, consistent)


def records_in_range(
    reader: Reader, table: Table, index: Index | None, where: Range, *, backwards: bool
) -> Iterator[bytes]:
    """Yield the item records in a range of a table or index."""
    for key, record in reader.items(where.first, where.end, backwards=backwards):
        if index is None:
            yield record
        else:
            item = reader.get(table.behind(key, record))
            assert item is not None, "an index entry refers to a missing item"
            yield item


def start_position(table: Table, index: Index | None, start: Item, *, scan: bool) -> bytes:
    """Return the store key at which the previous page ended."""
    names = {*table.key.names(), *(() if index is None else index.key.names())}
    if start.keys() != names or any(table.kinds[name] not in start[name] for name in names):
        raise invalid(
            f"{INVALID_START_KEY_ERROR}: {KEY_MISMATCH_ERROR}" if scan and index is None else INVALID_START_KEY_ERROR
        )
    position = table.position(table.key, start)
    if index is None:
        return prefix(table.number) + position
    return prefix(index.number) + table.position(index.key, start) + position


@dataclass(frozen=True, slots=True)
class View:
    """The attributes of an item that a query can see."""

    table: Table
    index: Index | None
    select: str | None
    wanted: Branch[bool] | None

    def __post_init__(self) -> None:
        """Reject a request for attributes that a global index does not project."""
        index = self.index
        if index is None or not index.everywhere or index.projection == "ALL":
            return
        if self.select == "ALL_ATTRIBUTES":
            raise invalid(
                "One or more parameter values were invalid: Select type ALL_ATTRIBUTES is not supported for global "
                f"secondary index {index.name} because its projection type is not ALL"
            )
        names = {*self.table.key.names(), *index.key.names(), *index.attributes}
        missing = [name for name in (self.wanted.branches if self.wanted is not None else ()) if name not in names]
        if missing:
            raise invalid(
                f"One or more parameter values were invalid: Global secondary index {index.name} does not project "
                f"{missing}"
            )

    @property
    def whole(self) -> bool:
        """Whether the query sees complete items. A local index can fetch unprojected attributes from the table."""
        index = self.index
        if index is None or index.projection == "ALL":
            return True
        return not index.everywhere and (self.select == "ALL_ATTRIBUTES" or self.wanted is not None)


class Page:
    """A page of results that is being filled."""

    def __init__(self, limit: int | None, view: View, predicate: Predicate | None, *, count_only: bool) -> None:
        self.limit = limit
        self.view = view
        self.predicate = predicate
        self.count_only = count_only
        self.items: list[Any] = []
        self.count = 0
        self.scanned = 0
        self.size = 0
        self.last: bytes | None = None

    def fill(self, records: Iterator[bytes]) -> None:
        """Add records until the page is full or there are none left."""
        whole, predicate, wanted = self.view.whole, self.predicate, self.view.wanted
        decoded = predicate is not None or not whole or (wanted is not None and not self.count_only)
        for record in records:
            self.scanned += 1
            item: Item = {}
            if decoded:
                item = values.load(record)
                if not whole:
                    assert self.view.index is not None
                    item = projected_attributes(self.view.table, self.view.index, item)
            self.size += values.recorded_size(record) if whole else item_size(item)
            if predicate is None or predicate(item):
                self.count += 1
                if not self.count_only:
                    if wanted is not None:
                        self.items.append(project(item, wanted))
                    else:
                        self.items.append(values.raw_json(record) if whole else item)
            if self.scanned == self.limit or self.size >= PAGE_BYTES:
                self.last = record
                return

    def answer(self) -> Answer:
        """Build the response for this page."""
        answer: Answer = {"Count": self.count, "ScannedCount": self.scanned}
        if not self.count_only:
            answer["Items"] = self.items
        if self.last is not None:
            item = values.load(self.last)
            table, index = self.view.table, self.view.index
            names = dict.fromkeys((*table.key.names(), *(() if index is None else index.key.names())))
            answer["LastEvaluatedKey"] = {name: item[name] for name in names}
        return answer
