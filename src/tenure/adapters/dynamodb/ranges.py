"""Converts key conditions to ranges of store keys."""

from typing import NamedTuple

from tenure.adapters.dynamodb import keys
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions import syntax
from tenure.adapters.dynamodb.expressions.conditions import format_value, kind_of, sort_key
from tenure.adapters.dynamodb.expressions.lexer import expression_error
from tenure.adapters.dynamodb.expressions.syntax import Path, Placeholder
from tenure.adapters.dynamodb.schema import check_size, prefix, type_and_content
lazy from tenure.adapters.dynamodb.expressions.substitutions import Substitutions
lazy from tenure.adapters.dynamodb.expressions.syntax import Condition
lazy from tenure.adapters.dynamodb.schema import KeyNames, Table
lazy from tenure.adapters.dynamodb.values import Value

__all__ = ["KeyTest", "Range", "key_range", "parse_key_tests"]

MIRRORED_OPERATORS = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", "=": "="}
KEY_OPERATORS = frozenset({"=", "<", "<=", ">", ">=", "BETWEEN", "begins_with"})


class KeyTest(NamedTuple):
    """A condition on one key attribute."""

    operator: str
    values: tuple[Value, ...]


class Range(NamedTuple):
    """A range of store keys, with first <= key < end. If `end` is None, there is no upper bound."""

    first: bytes
    end: bytes | None


def parse_key_tests(which: str, tree: Condition, given: Substitutions) -> dict[str, KeyTest]:
    """Split a key condition into its tests, keyed by attribute name."""
    tests: dict[str, KeyTest] = {}
    stack = [tree]
    while stack:
        condition = stack.pop()
        if isinstance(condition, syntax.All):
            stack.extend(reversed(condition.conditions))
            continue
        if not isinstance(condition, syntax.Test) or condition.operator not in KEY_OPERATORS:
            operator = condition.operator if isinstance(condition, syntax.Test) else type(condition).__name__
            operator = {"Any": "OR", "Not": "NOT"}.get(operator, operator)
            raise expression_error(which, f"Invalid operator used in {which}: {operator}")
        name, test = parse_key_test(which, condition, given)
        if name in tests:
            raise invalid("KeyConditionExpressions must only contain one condition per key")
        tests[name] = test
    return tests


def parse_key_test(which: str, test: syntax.Test, given: Substitutions) -> tuple[str, KeyTest]:
    """Validate one key test, and normalize it so that the attribute is on the left."""
    operator, operands = test.operator, test.operands
    if not isinstance(operands[0], Path) and operator in MIRRORED_OPERATORS:
        operator, operands = MIRRORED_OPERATORS[operator], (operands[1], operands[0])
    path, *others = operands
    if not isinstance(path, Path) or not all(isinstance(other, Placeholder) for other in others):
        if operator == "BETWEEN" and isinstance(path, Placeholder):
            raise expression_error(which, f"Invalid operand used in {which}: {operator}")
        raise expression_error(which, f"Invalid condition in {which}: Multiple attribute names used in one condition")
    resolved = given.resolve(which, path)
    if len(resolved) > 1:
        raise invalid("KeyConditionExpressions cannot have conditions on nested attributes")
    values = tuple(given.value(which, other) for other in others if isinstance(other, Placeholder))
    return str(resolved[0]), KeyTest(operator, values)


def key_range(which: str, table: Table, names: KeyNames, number: int, tests: dict[str, KeyTest]) -> Range:
    """Return the range of store keys that satisfy `tests` in the table or index identified by `number`."""
    for name in names.names():
        if name == names.partition and name not in tests:
            raise invalid(f"Query condition missed key schema element: {name}")
    if len(tests) > 1 and (names.sort is None or names.sort not in tests):
        raise invalid(
            f"Query condition missed key schema element: {names.sort}"
            if names.sort
            else "Query key condition not supported"
        )
    partition = tests[names.partition]
    if partition.operator != "=":
        raise invalid("Query key condition not supported")
    for name, test in tests.items():
        for value in test.values:
            check_value(table, name, value, sort=name == names.sort, whole=test.operator != "begins_with")
    position = keys.encode_attribute(*type_and_content(partition.values[0]))
    start = prefix(number) + keys.partition_hash(position) + position
    if names.sort is None or names.sort not in tests:
        return Range(start, keys.prefix_end(start))
    return sort_range(which, start, tests[names.sort])


def check_value(table: Table, name: str, value: Value, *, sort: bool, whole: bool) -> None:
    """Reject a value that is invalid for the key attribute `name`."""
    if kind_of(value) != table.kinds[name]:
        raise invalid("One or more parameter values were invalid: Condition parameter type does not match schema type")
    ((_, content),) = value.items()
    if not content and whole:
        raise invalid(
            "One or more parameter values are not valid. "
            f"The AttributeValue for a key attribute cannot contain an empty string value. Key: {name}"
        )
    check_size(value, sort=sort)


def sort_range(which: str, start: bytes, test: KeyTest) -> Range:
    """Return the range of matching sort keys in the partition that begins at `start`."""
    operator, value = test.operator, test.values[0]
    if operator == "begins_with":
        if kind_of(value) == "N":
            raise expression_error(
                which,
                "Incorrect operand type for operator or function; operator or function: begins_with, operand type: N",
            )
        first = start + keys.encode_prefix(*type_and_content(value))
        return Range(first, keys.prefix_end(first))
    here = start + keys.encode_attribute(*type_and_content(value))
    if operator == "BETWEEN":
        last = test.values[1]
        if sort_key(value) > sort_key(last):  # type: ignore[operator] # key attributes are always comparable
            raise expression_error(
                which,
                "The BETWEEN operator requires upper bound to be greater than or equal to lower bound; "
                f"lower bound operand: AttributeValue: {format_value(value)}, "
                f"upper bound operand: AttributeValue: {format_value(last)}",
            )
        return Range(here, keys.prefix_end(start + keys.encode_attribute(*type_and_content(last))))
    first = {"=": here, ">=": here, ">": keys.prefix_end(here) or here}.get(operator, start)
    end = {"=": keys.prefix_end(here), "<=": keys.prefix_end(here), "<": here}.get(operator, keys.prefix_end(start))
    return Range(first, end)
