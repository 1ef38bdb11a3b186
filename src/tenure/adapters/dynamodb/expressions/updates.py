"""Binds update expressions to a request's names and values, and applies them to items.

Operands and list indexes refer to the item as it was before the update. The new item is built in one pass. Maps and
lists along the changed paths are copied, and everything else is shared with the old item.
"""

from collections.abc import Callable
from typing import NamedTuple
lazy from collections.abc import Iterable

from tenure.adapters.dynamodb import numbers
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.expressions.conditions import kind_of
from tenure.adapters.dynamodb.expressions.lexer import expression_error
from tenure.adapters.dynamodb.expressions.path_tree import Branch, PathTree, project, value_at
from tenure.adapters.dynamodb.expressions.syntax import Call, Placeholder
from tenure.adapters.dynamodb.values import MAX_ITEM_BYTES, Item, Value, value_size
lazy from tenure.adapters.dynamodb.expressions.substitutions import ResolvedPath, Substitutions
lazy from tenure.adapters.dynamodb.expressions.syntax import Action, Operand

__all__ = ["ATTRIBUTE_UPDATES", "Change", "Update", "bind", "item_too_large_error", "wrong_type_error"]

# Computes a path's new value from the old item and the current value. Returns None to remove the value.
type ValueUpdater = Callable[[Item, Value | None], Value | None]

SET_TYPES = frozenset({"SS", "NS", "BS"})
MAX_UNCHECKED_CHANGES = 8  # above this many changes, check the size limit after each change
ATTRIBUTE_UPDATES = "AttributeUpdates"  # the legacy parameter that UpdateExpression replaced


class Change(NamedTuple):
    """A change to the value at one document path."""

    section: str
    make: ValueUpdater


class SizeBudget:
    """The remaining size budget for one update's new values.

    Each change in an update could copy the same large value. If the size were checked only at the end, the item could
    first grow to hundreds of times the limit.
    """

    def __init__(self) -> None:
        self.left = MAX_ITEM_BYTES

    def with_size_check(self, change: Change) -> Change:
        """Wrap a change so that it raises if its new value exceeds the remaining budget."""

        def make(old: Item, current: Value | None) -> Value | None:
            value = change.make(old, current)
            self.left -= 0 if value is None else value_size(value)
            if self.left < 0:
                raise item_too_large_error()
            return value

        return Change(change.section, make)


class Update:
    """The set of changes that a request makes to an item."""

    def __init__(self, which: str, changes: Iterable[tuple[ResolvedPath, Change]]) -> None:
        """Combine the changes. `which` names the request parameter in error messages.

        Raises:
            ApiError: two changes have the same path, or one path contains the other.
        """
        self.which = which
        self.changes = list(changes)
        self.path_tree: PathTree[Change] = PathTree(which)
        for resolved, change in self.changes:
            self.path_tree.plant(resolved, change)
        self.creates_missing_item = not self.changes or any(
            change.section in {"SET", "ADD"} for _, change in self.changes
        )

    @property
    def names(self) -> Iterable[str | int]:
        """The top-level attributes that the update changes."""
        return self.path_tree.root.branches

    def applied(self, item: Item | None, key: Item) -> Item:
        """Return the updated item. If the item did not exist, create it from `key`."""
        budget = SizeBudget() if len(self.changes) > MAX_UNCHECKED_CHANGES else None
        if item is not None and budget is None:
            return apply_changes(item, self.path_tree.root, item)
        path_tree: PathTree[Change] = PathTree(self.which)
        for resolved, change in self.changes:
            if item is not None or change.section in {"SET", "ADD"}:  # a new item has nothing to remove
                path_tree.plant(resolved, change if budget is None else budget.with_size_check(change))
        return (
            {**key, **apply_changes({}, path_tree.root, {})}
            if item is None
            else apply_changes(item, path_tree.root, item)
        )

    def touched(self, item: Item) -> Item:
        """Return the parts of `item` that the update affects. Works on the old or the new item."""
        return project(item, self.path_tree.root)


def apply_changes(content: dict[str, Value], branch: Branch[Change], old: Item) -> dict[str, Value]:
    """Return a copy of an item or map with the changes below `branch` applied."""
    new = dict(content)
    for name, inner in branch.branches.items():
        if isinstance(name, int):
            raise invalid_path_error()
        value = updated_value(content.get(name), inner, old)
        if value is None:
            new.pop(name, None)
        else:
            new[name] = value
    return new


def updated_value(value: Value | None, branch: Branch[Change], old: Item) -> Value | None:
    """Apply the changes in `branch` to `value`. Returns the new value, or None if the value is removed."""
    if branch.leaf is not None:
        return branch.leaf.make(old, value)
    if value is None:
        raise invalid_path_error()
    if "M" in value:
        return {"M": apply_changes(value["M"], branch, old)}
    if "L" not in value:
        raise invalid_path_error()
    elements: list[Value | None] = list(value["L"])
    length = len(elements)
    for index in sorted(branch.branches, key=list_index):
        if index < length:  # type: ignore[operator] # `list_index` has rejected names
            elements[index] = updated_value(elements[index], branch.branches[index], old)  # type: ignore[index]
        else:
            elements.append(updated_value(None, branch.branches[index], old))
    return {"L": [element for element in elements if element is not None]}


def list_index(part: str | int) -> int:
    """Return a path element, or raise if it is not a list index."""
    if isinstance(part, str):
        raise invalid_path_error()
    return part


def item_too_large_error() -> Exception:
    """Build the error for an update whose result is above the size limit."""
    return invalid("Item size to update has exceeded the maximum allowed size")


def invalid_path_error() -> Exception:
    """Build the error for a path whose parent is missing or has the wrong type."""
    return invalid("The document path provided in the update expression is invalid for update")


def wrong_type_error(which: str) -> Exception:
    """Build the error for an attribute whose type does not fit the update."""
    if which == ATTRIBUTE_UPDATES:
        return invalid("Type mismatch for attribute to update")
    return invalid("An operand in the update expression has an incorrect data type")


def bind(which: str, actions: Iterable[Action], substitutions: Substitutions) -> Update:
    """Build an `Update` from `actions`. `which` names the request parameter."""
    return Update(which, [bind_action(which, action, substitutions) for action in actions])


def bind_action(which: str, action: Action, substitutions: Substitutions) -> tuple[ResolvedPath, Change]:
    """Bind one action, and return it with its path."""
    resolved = substitutions.resolve(which, action.path)
    if action.operand is None:
        return resolved, Change(action.section, lambda _, __: None)
    if action.section == "SET":
        source = bind_set_value(which, action.operand, substitutions)
        return resolved, Change("SET", lambda old, _: source(old))
    assert isinstance(action.operand, Placeholder)
    value = substitutions.value(which, action.operand)
    kind = kind_of(value)
    if kind not in SET_TYPES and (action.section == "DELETE" or kind != "N"):
        raise expression_error(
            which,
            "Incorrect operand type for operator or function; "
            f"operator: {action.section}, operand type: {kind}, typeSet: ALLOWED_FOR_{action.section}_OPERAND",
        )
    if action.section == "ADD":
        return resolved, Change("ADD", lambda _, current: apply_add(which, current, value))
    return resolved, Change("DELETE", lambda _, current: remove_set_members(which, current, value))


def apply_add(which: str, current: Value | None, value: Value) -> Value:
    """Apply ADD: increment a number, or add members to a set."""
    if current is None:
        return value
    if current.keys() != value.keys():
        raise wrong_type_error(which)
    kind = kind_of(value)
    if kind == "N":
        return {"N": numbers.add(current["N"], value["N"])}
    return {kind: sort_set_members(kind, {*current[kind], *value[kind]})}


def remove_set_members(which: str, current: Value | None, value: Value) -> Value | None:
    """Apply DELETE: remove members from a set. Returns None if the set becomes empty."""
    if current is None:
        return None
    if current.keys() != value.keys():
        raise wrong_type_error(which)
    kind = kind_of(value)
    left = set(current[kind]).difference(value[kind])
    return {kind: sort_set_members(kind, left)} if left else None


def sort_set_members(kind: str, members: set[str]) -> list[str]:
    """Return the members of a set in their canonical order."""
    return sorted(members, key=numbers.parse_decimal if kind == "NS" else None)


def bind_set_value(which: str, operand: Operand, substitutions: Substitutions) -> Callable[[Item], Value]:
    """Return a function that computes the right side of SET from the old item."""
    if isinstance(operand, Placeholder):
        value = substitutions.value(which, operand)
        return lambda _: value
    if not isinstance(operand, Call):
        resolved = substitutions.resolve(which, operand)
        return lambda old: require_value(value_at(old, resolved))
    name = operand.function
    first, second = operand.operands
    if name == "if_not_exists":
        resolved = substitutions.resolve(which, first)  # type: ignore[arg-type] # the parser guarantees a path
        default = bind_set_value(which, second, substitutions)
        return lambda old: default(old) if (value := value_at(old, resolved)) is None else value
    kind = "L" if name == "list_append" else "N"
    for each in operand.operands:
        if isinstance(each, Placeholder) and kind not in (value := substitutions.value(which, each)):
            label = "operator or function" if name == "list_append" else "operator"
            raise expression_error(
                which,
                f"Incorrect operand type for operator or function; {label}: {name}, operand type: {kind_of(value)}",
            )
    left, right = bind_set_value(which, first, substitutions), bind_set_value(which, second, substitutions)

    def joined(old: Item) -> Value:
        left_value, right_value = left(old), right(old)
        if kind not in left_value or kind not in right_value:
            raise wrong_type_error(which)
        if name == "list_append":
            return {"L": left_value["L"] + right_value["L"]}
        return {"N": (numbers.add if name == "+" else numbers.subtract)(left_value["N"], right_value["N"])}

    return joined


def require_value(value: Value | None) -> Value:
    """Return an operand's value, or raise if the attribute does not exist."""
    if value is None:
        raise invalid("The provided expression refers to an attribute that does not exist in the item")
    return value
