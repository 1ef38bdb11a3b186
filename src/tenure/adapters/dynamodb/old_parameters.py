"""Translates legacy parameters (Expected, AttributeUpdates, filters) into expression trees."""

from typing import Any
lazy from collections.abc import Mapping

from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions import syntax
from tenure.adapters.dynamodb.expressions.conditions import kind_of, sort_key
from tenure.adapters.dynamodb.expressions.substitutions import Substitutions
from tenure.adapters.dynamodb.expressions.syntax import Action, Path, Placeholder, Test
from tenure.adapters.dynamodb.expressions.updates import ATTRIBUTE_UPDATES, Change, Update, bind, wrong_type_error
from tenure.adapters.dynamodb.values import canonicalize
lazy from tenure.adapters.dynamodb.expressions.substitutions import ResolvedPath
lazy from tenure.adapters.dynamodb.expressions.syntax import Condition
lazy from tenure.adapters.dynamodb.shapes import Expected, OldCondition, OldUpdate
lazy from tenure.adapters.dynamodb.values import Value

__all__ = ["condition", "convert_expected", "update"]

# Maps each legacy comparison to its operator and the number of values it takes.
COMPARISONS = {
    "EQ": ("=", 1),
    "NE": ("<>", 1),
    "LT": ("<", 1),
    "LE": ("<=", 1),
    "GT": (">", 1),
    "GE": (">=", 1),
    "NOT_NULL": ("attribute_exists", 0),
    "NULL": ("attribute_not_exists", 0),
    "CONTAINS": ("contains", 1),
    "NOT_CONTAINS": ("contains", 1),
    "BEGINS_WITH": ("begins_with", 1),
    "IN": ("IN", None),
    "BETWEEN": ("BETWEEN", 2),
}

# `ACCEPTED_TYPES` lists the value types that each comparison accepts. Unlisted comparisons accept any type.
SCALAR_TYPES = frozenset({"S", "N", "B", "BOOL", "NULL"})
ORDERED_TYPES = frozenset({"S", "N", "B"})
ACCEPTED_TYPES = {
    **dict.fromkeys(("LT", "LE", "GT", "GE", "BETWEEN"), ORDERED_TYPES),
    **dict.fromkeys(("CONTAINS", "NOT_CONTAINS", "IN"), SCALAR_TYPES),
    "BEGINS_WITH": frozenset({"S", "B"}),
}
MAX_CONDITIONS = 1000  # limit per filter, since each condition is evaluated for every item on a page
INVALID_VALUE_PREFIX = "One or more parameter values were invalid: "


class Values(Substitutions):
    """Holds the values of legacy parameters under generated placeholder names."""

    def __init__(self) -> None:
        super().__init__(None, None)

    def placeholder(self, value: Any) -> Placeholder:
        """Validate a value and return a new placeholder for it."""
        canonicalize(value)
        name = f":{len(self.values)}"
        self.values[name] = value
        return Placeholder(name)


def condition(conditions: Mapping[str, OldCondition], operator: str | None, values: Values) -> Condition | None:
    """Convert QueryFilter, ScanFilter or KeyConditions to a condition tree."""
    if len(conditions) > MAX_CONDITIONS:
        raise invalid(
            f"{INVALID_VALUE_PREFIX}A filter can have at most {MAX_CONDITIONS} conditions, not {len(conditions)}"
        )
    return combine_conditions(
        [
            convert_comparison(name, spec.comparison_operator, spec.attribute_value_list or [], values)
            for name, spec in conditions.items()
        ],
        operator,
    )


def convert_expected(expected: Mapping[str, Expected], operator: str | None, values: Values) -> Condition | None:
    """Convert Expected to a condition tree."""
    return combine_conditions([convert_expected_entry(name, spec, values) for name, spec in expected.items()], operator)


def combine_conditions(conditions: list[Condition], operator: str | None) -> Condition | None:
    """Combine the conditions with AND or OR."""
    if not conditions:
        return None
    if len(conditions) == 1:
        return conditions[0]
    return (syntax.Any if operator == "OR" else syntax.All)(tuple(conditions))


def convert_expected_entry(name: str, expected: Expected, values: Values) -> Condition:
    """Convert one attribute's entry in Expected to a condition."""
    path = Path((name,))
    if expected.comparison_operator is not None:
        if expected.exists is not None:
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Exists and ComparisonOperator cannot be used together for Attribute: {name}"
            )
        if expected.value is not None and expected.attribute_value_list is not None:
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Value and AttributeValueList cannot be used together for Attribute: {name}"
            )
        listed = expected.attribute_value_list
        if listed is None:
            listed = [] if expected.value is None else [expected.value]
        return convert_comparison(name, expected.comparison_operator, listed, values)
    if expected.attribute_value_list is not None:
        raise invalid(
            f"{INVALID_VALUE_PREFIX}AttributeValueList can only be used with a ComparisonOperator for Attribute: {name}"
        )
    if expected.exists is False:
        if expected.value is not None:
            raise invalid(
                f"{INVALID_VALUE_PREFIX}Value cannot be used when Exists is set to false for Attribute: {name}"
            )
        return Test("attribute_not_exists", (path,))
    if expected.value is None:
        given = "null" if expected.exists is None else "true"
        raise invalid(
            f"{INVALID_VALUE_PREFIX}Value must be provided when Exists is set to {given} for Attribute: {name}"
        )
    return Test("=", (path, values.placeholder(expected.value)))


def convert_comparison(name: str, operator: str, listed: list[Any], values: Values) -> Condition:
    """Build the condition for a ComparisonOperator and its values."""
    symbol, arity = COMPARISONS[operator]
    if (len(listed) != arity) if arity is not None else not listed:
        raise invalid(f"{INVALID_VALUE_PREFIX}Invalid number of argument(s) for the {operator} ComparisonOperator")
    path = Path((name,))
    operands = [values.placeholder(value) for value in listed]
    check_types(operator, listed)
    test = Test(symbol, (path, *operands))
    if operator == "NOT_CONTAINS":  # must not match if the attribute is missing
        return syntax.All((Test("attribute_exists", (path,)), syntax.Not(test)))
    return test


def check_types(operator: str, listed: list[Value]) -> None:
    """Reject values whose type the comparison does not accept."""
    kinds = [kind_of(value) for value in listed]
    if len(set(kinds)) > 1:
        raise invalid(f"{INVALID_VALUE_PREFIX}AttributeValues inside AttributeValueList must be of same type")
    if kinds and operator in ACCEPTED_TYPES and kinds[0] not in ACCEPTED_TYPES[operator]:
        raise invalid(
            f"{INVALID_VALUE_PREFIX}ComparisonOperator {operator} is not valid for {kinds[0]} AttributeValue type"
        )
    if operator == "BETWEEN" and sort_key(listed[0]) > sort_key(listed[1]):  # type: ignore[operator] # neither is None
        raise invalid(
            "The BETWEEN condition was provided a range where the lower bound is greater than the upper bound"
        )


def update(updates: Mapping[str, OldUpdate]) -> Update:
    """Convert AttributeUpdates to an `Update`."""
    values = Values()
    actions: list[Action] = []
    appended: list[tuple[ResolvedPath, Change]] = []
    for name, spec in updates.items():
        path = Path((name,))
        action = spec.action or "PUT"
        if spec.value is None:
            if action != "DELETE":
                raise invalid(
                    f"{INVALID_VALUE_PREFIX}Only DELETE action is allowed when no attribute value is specified"
                )
            actions.append(Action("REMOVE", path))
            continue
        operand = values.placeholder(spec.value)
        if action == "ADD" and "L" in spec.value:
            appended.append(((name,), list_append_change(spec.value)))
        else:
            actions.append(Action("SET" if action == "PUT" else action, path, operand))
    bound = bind(ATTRIBUTE_UPDATES, actions, values)
    return Update(ATTRIBUTE_UPDATES, [*bound.changes, *appended])


def list_append_change(value: Value) -> Change:
    """Build a change that appends to a list. Only the legacy ADD supports this."""

    def make(_: Any, current: Value | None) -> Value:
        if current is None:
            return value
        if "L" not in current:
            raise wrong_type_error(ATTRIBUTE_UPDATES)
        return {"L": current["L"] + value["L"]}

    return Change("ADD", make)
