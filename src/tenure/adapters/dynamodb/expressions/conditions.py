"""Turns a parsed condition into a predicate on items, substituting the request's names and values.

If a value in the request has the wrong type, the request is rejected before any item is read. If an item's attribute
has the wrong type, it compares as unequal instead of causing an error.
"""

import operator
from binascii import a2b_base64
from collections.abc import Callable
from typing import Any

from tenure.adapters.dynamodb import numbers
from tenure.adapters.dynamodb.expressions import syntax
from tenure.adapters.dynamodb.expressions.lexer import expression_error
from tenure.adapters.dynamodb.expressions.path_tree import format_path, value_at
from tenure.adapters.dynamodb.expressions.syntax import Call, Path, Placeholder
from tenure.adapters.dynamodb.values import KINDS, Item, Value, binary_size
lazy from tenure.adapters.dynamodb.expressions.substitutions import Substitutions
lazy from tenure.adapters.dynamodb.expressions.syntax import Condition, Operand, Test

__all__ = ["Predicate", "bind", "format_value", "kind_of", "referenced_attributes", "sort_key"]

type Predicate = Callable[[Item], bool]
type OperandGetter = Callable[[Item], Value | None]

ORDERED_TYPES = frozenset({"S", "N", "B"})
COLLECTION_TYPES = frozenset({"SS", "NS", "BS", "L", "M"})
CONTAINER_TYPES = frozenset({"S", "B", "SS", "NS", "BS", "L"})
ORDER_OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def kind_of(value: Value) -> str:
    """Return the name of a value's type."""
    return next(iter(value))


def sort_key(value: Value) -> tuple[str, Any] | None:
    """Return a sort key for comparing values of the same type, or None if the type is unordered."""
    ((kind, content),) = value.items()
    if kind == "N":
        return kind, numbers.parse_decimal(content)
    if kind == "S":
        return kind, content  # code point order is the same as UTF-8 byte order
    if kind == "B":
        return kind, a2b_base64(content)
    return None


def truncate_for_comparison(binary: Value, other: Value) -> Value:
    """Truncate `binary` to the prefix needed for comparison with `other`, to avoid decoding the whole value."""
    return {"B": binary["B"][: len(other["B"]) + 4]}


def bind(which: str, tree: Condition, substitutions: Substitutions) -> Predicate:
    """Build the predicate for `tree`. `which` is the parameter name for error messages."""
    if isinstance(tree, syntax.Test):
        return TestBinder(which, tree, substitutions).predicate()
    if isinstance(tree, syntax.Not):
        predicate = bind(which, tree.condition, substitutions)
        return lambda item: not predicate(item)
    predicates: list[Predicate] = []
    for condition in tree.conditions:
        predicates.append(bind(which, condition, substitutions))  # noqa: PERF401 - saves a stack frame per level
    wanted = isinstance(tree, syntax.Any)

    def joined(item: Item) -> bool:
        for predicate in predicates:
            if predicate(item) is wanted:
                return wanted
        return not wanted

    return joined


def referenced_attributes(which: str, tree: Condition, substitutions: Substitutions) -> set[str]:
    """Return the attributes that a condition reads."""
    found_names: set[str] = set()
    stack: list[Condition | Operand] = [tree]
    while stack:
        node = stack.pop()
        if isinstance(node, Path):
            found_names.add(str(substitutions.resolve(which, node)[0]))
        elif isinstance(node, (syntax.Test, Call)):
            stack.extend(node.operands)
        elif isinstance(node, syntax.Not):
            stack.append(node.condition)
        elif not isinstance(node, Placeholder):
            stack.extend(node.conditions)
    return found_names


class TestBinder:
    """Builds the predicate for a single comparison or function call."""

    __test__ = False  # not a pytest test class

    def __init__(self, which: str, test: Test, substitutions: Substitutions) -> None:
        self.which = which
        self.operator = test.operator
        self.substitutions = substitutions
        self.operands = test.operands
        self.constants = [
            substitutions.value(which, operand) if isinstance(operand, Placeholder) else None
            for operand in test.operands
        ]
        self.sources = [self.source(operand) for operand in test.operands]
        first = test.operands[0]
        if isinstance(first, Path) and len(test.operands) > 1:
            resolved = substitutions.resolve(which, first)
            for other in test.operands[1:]:
                if isinstance(other, Path) and substitutions.resolve(which, other) == resolved:
                    raise expression_error(
                        which,
                        "The first operand must be distinct from the remaining operands for this operator or function; "
                        f"operator: {test.operator}, first operand: {format_path(resolved)}",
                    )

    def source(self, operand: Operand) -> OperandGetter:
        """Return the function that finds an operand's value in an item."""
        if isinstance(operand, Placeholder):
            value = self.substitutions.value(self.which, operand)
            return lambda _: value
        if isinstance(operand, Call):  # only `size`: the parser allows no other function here
            (measured,) = operand.operands
            if isinstance(measured, Placeholder):
                return self.size_of(self.substitutions.value(self.which, measured))
            inner = self.source(measured)
            return lambda item: evaluate_size(inner(item))
        resolved = self.substitutions.resolve(self.which, operand)
        if len(resolved) == 1:
            name: str = resolved[0]  # type: ignore[assignment] # a path begins with a name
            return lambda item: item.get(name)
        return lambda item: value_at(item, resolved)

    def size_of(self, value: Value) -> OperandGetter:
        """Evaluate `size` for a constant in the request. Raises if `size` does not support the constant's type."""
        size = evaluate_size(value)
        if size is None:
            raise operand_type_error(self.which, "size", value)
        return lambda _: size

    def allow(self, kinds: frozenset[str], *operands: int) -> None:
        """Reject constant operands whose type is not in `kinds`."""
        for at in operands or range(len(self.constants)):
            constant = self.constants[at]
            if constant is not None and kind_of(constant) not in kinds:
                raise operand_type_error(self.which, self.operator, constant)

    def predicate(self) -> Predicate:
        """Return the predicate for this test."""
        name = self.operator
        if name in ORDER_OPERATORS:
            return self.comparison()
        if name == "BETWEEN":
            return self.between()
        first, *others = self.sources
        if name == "attribute_exists":
            return lambda item: first(item) is not None
        if name == "attribute_not_exists":
            return lambda item: first(item) is None
        if name == "IN":
            return lambda item: (value := first(item)) is not None and any(value == other(item) for other in others)
        (second,) = others
        if name == "=":
            return lambda item: (value := first(item)) is not None and value == second(item)
        if name == "<>":
            return lambda item: (value := first(item)) is None or value != second(item)
        if name == "begins_with":
            self.allow(frozenset({"S", "B"}))
            return lambda item: begins_with(first(item), second(item))
        if name == "contains":
            self.allow(CONTAINER_TYPES, 0)
            return lambda item: contains(first(item), second(item))
        return self.bind_attribute_type()

    def comparison(self) -> Predicate:
        """Build the predicate for <, <=, > or >=."""
        self.allow(ORDERED_TYPES)
        left, right = self.sources
        holds = ORDER_OPERATORS[self.operator]

        def predicate(item: Item) -> bool:
            first, second = left(item), right(item)
            if first is None or second is None or first.keys() != second.keys():
                return False
            if "B" in first:
                first, second = truncate_for_comparison(first, second), truncate_for_comparison(second, first)
            low, high = sort_key(first), sort_key(second)
            return low is not None and high is not None and holds(low[1], high[1])

        return predicate

    def between(self) -> Predicate:
        """Build the predicate for BETWEEN, validating the bounds if both are constants."""
        self.allow(ORDERED_TYPES)
        _, low, high = self.constants
        if low is not None and high is not None:
            bounds = (
                f"lower bound operand: AttributeValue: {format_value(low)}, "
                f"upper bound operand: AttributeValue: {format_value(high)}"
            )
            if kind_of(low) != kind_of(high):
                raise expression_error(
                    self.which,
                    f"The BETWEEN operator requires same data type for lower and upper bounds; {bounds}",
                )
            if sort_key(low) > sort_key(high):  # type: ignore[operator] # neither is None
                raise expression_error(
                    self.which,
                    f"The BETWEEN operator requires upper bound to be greater than or equal to lower bound; {bounds}",
                )
        middle, first, last = self.sources

        def predicate(item: Item) -> bool:
            value, lowest, highest = middle(item), first(item), last(item)
            if value is None or lowest is None or highest is None:
                return False
            if not value.keys() == lowest.keys() == highest.keys():
                return False
            if "B" in value:
                lowest, highest = truncate_for_comparison(lowest, value), truncate_for_comparison(highest, value)
            here, low, high = sort_key(value), sort_key(lowest), sort_key(highest)
            return here is not None and low is not None and high is not None and low[1] <= here[1] <= high[1]

        return predicate

    def bind_attribute_type(self) -> Predicate:
        """Build the predicate for attribute_type, whose second operand is a type name."""
        self.allow(frozenset({"S"}), 1)
        first, _ = self.sources
        constant = self.constants[1]
        wanted = None if constant is None else constant["S"]
        if wanted is None:
            raise expression_error(
                self.which,
                "Incorrect operand type for operator or function; "
                "operator or function: attribute_type, operand type: path",
            )
        if wanted not in KINDS:
            raise expression_error(
                self.which,
                f"Invalid attribute type name found; type: {wanted}, valid types: {{{','.join(sorted(KINDS))}}}",
            )
        return lambda item: (value := first(item)) is not None and wanted in value


def operand_type_error(which: str, name: str, value: Value) -> Exception:
    """Build the error for a constant operand of the wrong type."""
    return expression_error(
        which,
        "Incorrect operand type for operator or function; "
        f"operator or function: {name}, operand type: {kind_of(value)}",
    )


def format_value(value: Value) -> str:
    """Format a value for error messages."""
    ((kind, content),) = value.items()
    return f"{{{kind}:{content}}}"


def evaluate_size(value: Value | None) -> Value | None:
    """Evaluate `size`, which counts UTF-16 code units, bytes or elements. Returns None for unsupported types."""
    if value is None:
        return None
    ((kind, content),) = value.items()
    if kind == "S":
        units = len(content) if content.isascii() else len(content.encode("utf-16-le")) // 2
    elif kind == "B":
        units = binary_size(content)
    elif kind in COLLECTION_TYPES:
        units = len(content)
    else:
        return None
    return {"N": str(units)}


def begins_with(value: Value | None, opening: Value | None) -> bool:
    """Whether the string or binary `value` starts with `opening`."""
    if value is None or opening is None or value.keys() != opening.keys():
        return False
    if "S" in value:
        return bool(value["S"].startswith(opening["S"]))
    return "B" in value and a2b_base64(truncate_for_comparison(value, opening)["B"]).startswith(
        a2b_base64(truncate_for_comparison(opening, value)["B"])
    )


def contains(value: Value | None, sought: Value | None) -> bool:
    """Evaluate `contains`: look for a substring in a string or binary, or for an element in a set or list."""
    if value is None or sought is None:
        return False
    ((kind, content),) = value.items()
    if kind == "L":
        return sought in content
    if kind == "S":
        return "S" in sought and sought["S"] in content
    if kind == "B":
        return "B" in sought and a2b_base64(truncate_for_comparison(sought, value)["B"]) in a2b_base64(content)
    return len(kind) == 2 and kind[1] == "S" and sought.get(kind[0]) in content
