"""Turns a request's expressions or legacy parameters into conditions, updates and projections."""

from typing import Any
lazy from collections.abc import Iterable

from tenure.adapters.dynamodb import old_parameters
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions import conditions, parser, updates
from tenure.adapters.dynamodb.expressions.path_tree import PathTree
from tenure.adapters.dynamodb.expressions.substitutions import Substitutions
from tenure.adapters.dynamodb.expressions.updates import Update
lazy from tenure.adapters.dynamodb.expressions.conditions import Predicate
lazy from tenure.adapters.dynamodb.expressions.path_tree import Branch
lazy from tenure.adapters.dynamodb.shapes import Conditional, GetItem, KeysAndAttributes, SingleWrite, UpdateItem

__all__ = ["condition", "parse_substitutions", "projection", "reject_mixed_parameters", "update", "wanted"]


def reject_mixed_parameters(old: dict[str, Any], new: dict[str, Any]) -> None:
    """Reject a request that mixes legacy parameters and expressions."""
    given_old = [name for name, value in old.items() if value is not None]
    given_new = [name for name, value in new.items() if value is not None]
    if given_old and given_new:
        raise invalid(
            "Can not use both expression and non-expression parameters in the same request: "
            f"Non-expression parameters: {{{', '.join(given_old)}}} Expression parameters: {{{', '.join(given_new)}}}"
        )


def parse_substitutions(
    names: dict[str, str] | None, values: dict[str, Any] | None, expressions: dict[str, str | None]
) -> Substitutions:
    """Return the request's expression attribute names and values.

    Raises:
        ApiError: the names or values are invalid, or the request has no expression that can use them.
    """
    if all(text is None for text in expressions.values()):
        if names is not None:
            raise invalid("ExpressionAttributeNames can only be specified when using expressions")
        if values is not None:
            missing = " and ".join(expressions)
            raise invalid(
                "ExpressionAttributeValues can only be specified when using expressions: "
                f"{missing} {'is' if len(expressions) == 1 else 'are both'} null"
            )
    return Substitutions(names, values)


def condition(request: Conditional, given: Substitutions) -> Predicate | None:
    """Build a predicate from the request's ConditionExpression, if it has one."""
    text = request.condition_expression
    if text is None:
        return None
    which = "ConditionExpression"
    return conditions.bind(which, parser.condition(which, text), given)


def parse_legacy_condition(request: SingleWrite) -> Predicate | None:
    """Build a predicate from the request's legacy Expected parameter, if it has one."""
    if request.expected is None:
        if request.conditional_operator is not None:
            raise invalid("ConditionalOperator cannot be used without Filter or Expected")
        return None
    if request.conditional_operator is not None and not request.expected:
        raise invalid("ConditionalOperator cannot be used without Filter or Expected")
    values = old_parameters.Values()
    tree = old_parameters.convert_expected(request.expected, request.conditional_operator, values)
    return None if tree is None else conditions.bind("Expected", tree, values)


def parse_write_condition(request: SingleWrite) -> Predicate | None:
    """Return the condition of a PutItem or DeleteItem request, from ConditionExpression or Expected."""
    if (
        request.condition_expression is None
        and request.expected is None
        and request.conditional_operator is None
        and request.expression_attribute_names is None
        and request.expression_attribute_values is None
    ):
        return None
    reject_mixed_parameters(
        {"Expected": request.expected, "ConditionalOperator": request.conditional_operator},
        {"ConditionExpression": request.condition_expression},
    )
    given = parse_substitutions(
        request.expression_attribute_names,
        request.expression_attribute_values,
        {"ConditionExpression": request.condition_expression},
    )
    predicate = condition(request, given)
    given.finish()
    return predicate or parse_legacy_condition(request)


def update(text: str, given: Substitutions) -> Update:
    """Parse an update expression and substitute the request's names and values."""
    which = "UpdateExpression"
    return updates.bind(which, parser.update(which, text), given)


def parse_update_and_condition(request: UpdateItem) -> tuple[Update, Predicate | None]:
    """Return the update and the condition of an UpdateItem request."""
    reject_mixed_parameters(
        {
            "AttributeUpdates": request.attribute_updates,
            "Expected": request.expected,
            "ConditionalOperator": request.conditional_operator,
        },
        {"UpdateExpression": request.update_expression, "ConditionExpression": request.condition_expression},
    )
    given = parse_substitutions(
        request.expression_attribute_names,
        request.expression_attribute_values,
        {"UpdateExpression": request.update_expression, "ConditionExpression": request.condition_expression},
    )
    if request.update_expression is not None:
        changes = update(request.update_expression, given)
    elif request.attribute_updates:
        changes = old_parameters.update(request.attribute_updates)
    else:
        changes = Update("UpdateExpression", [])
    predicate = condition(request, given)
    given.finish()
    return changes, predicate or parse_legacy_condition(request)


def wanted(request: GetItem | KeysAndAttributes) -> Branch[bool] | None:
    """Return the request's projection, from ProjectionExpression or AttributesToGet."""
    old, new, names = request.attributes_to_get, request.projection_expression, request.expression_attribute_names
    if old is None and new is None and names is None:
        return None
    reject_mixed_parameters({"AttributesToGet": old}, {"ProjectionExpression": new})
    given = parse_substitutions(names, None, {"ProjectionExpression": new})
    branch = projection(new, old, given)
    given.finish()
    return branch


def projection(text: str | None, attributes: Iterable[str] | None, given: Substitutions) -> Branch[bool] | None:
    """Return a projection as a tree of paths, or None for the whole item."""
    if text is None and attributes is None:
        return None
    which = "ProjectionExpression"
    path_tree: PathTree[bool] = PathTree(which)
    if text is not None:
        for path in parser.projection(which, text):
            path_tree.plant(given.resolve(which, path), leaf=True)
    else:
        wanted = list(attributes or ())
        if len(set(wanted)) != len(wanted):
            raise invalid("One or more parameter values were invalid: Duplicate value in attribute name")
        for name in wanted:
            path_tree.plant((name,), leaf=True)
    return path_tree.root
