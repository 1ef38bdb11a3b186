"""Resolves a request's expression attribute names and values, and rejects any that are undefined or unused."""

import re
from typing import Any

from tenure.adapters.dynamodb.errors import ApiError, invalid
from tenure.adapters.dynamodb.expressions.lexer import expression_error
from tenure.adapters.dynamodb.expressions.syntax import Alias
from tenure.adapters.dynamodb.values import canonicalize, check_name, value_size
lazy from tenure.adapters.dynamodb.expressions.syntax import Path, Placeholder
lazy from tenure.adapters.dynamodb.values import Value

__all__ = ["ResolvedPath", "Substitutions"]

ResolvedPath = tuple[str | int, ...]

ALIAS = re.compile(r"#[A-Za-z0-9_]+", re.ASCII)
PLACEHOLDER = re.compile(r":[A-Za-z0-9_]+", re.ASCII)
MAX_VALUES_BYTES = 2 * 1024 * 1024


class Substitutions:
    """ExpressionAttributeNames and ExpressionAttributeValues of one request."""

    def __init__(self, names: dict[str, str] | None, values: dict[str, Any] | None) -> None:
        """Validate the names and values, and convert the values to canonical form."""
        self.names = names or {}
        self.values: dict[str, Value] = values or {}
        self.used: set[str] = set()
        if names is not None and not names:
            raise invalid("ExpressionAttributeNames must not be empty")
        if values is not None and not values:
            raise invalid("ExpressionAttributeValues must not be empty")
        for name, attribute in self.names.items():
            if ALIAS.fullmatch(name) is None:
                raise invalid(f'ExpressionAttributeNames contains invalid key: Syntax error; key: "{name}"')
            check_name(attribute)
        for name, value in self.values.items():
            if PLACEHOLDER.fullmatch(name) is None:
                raise invalid(f'ExpressionAttributeValues contains invalid key: Syntax error; key: "{name}"')
            try:
                canonicalize(value)
            except ApiError as error:
                if error.name != "ValidationException":
                    raise
                raise invalid(
                    f"ExpressionAttributeValues contains invalid value: {error.message} for key {name}"
                ) from None
        if sum(map(value_size, self.values.values())) > MAX_VALUES_BYTES:
            raise invalid("Total size of all values in ExpressionAttributeValues exceeds the limit of 2 MB")

    def resolve(self, which: str, path: Path) -> ResolvedPath:
        """Resolve the aliases in a path."""
        return tuple([self.name(which, part) if isinstance(part, Alias) else part for part in path.parts])

    def name(self, which: str, alias: Alias) -> str:
        """Return the attribute name that `alias` stands for."""
        name = self.names.get(alias)
        if name is None:
            raise expression_error(
                which,
                f"An expression attribute name used in the document path is not defined; attribute name: {alias}",
            )
        self.used.add(alias)
        return name

    def value(self, which: str, placeholder: Placeholder) -> Value:
        """Return the value that `placeholder` stands for."""
        value = self.values.get(placeholder.name)
        if value is None:
            raise expression_error(
                which,
                f"An expression attribute value used in expression is not defined; attribute value: {placeholder.name}",
            )
        self.used.add(placeholder.name)
        return value

    def finish(self) -> None:
        """Reject names and values that no expression has used."""
        for member, given in (("Names", self.names), ("Values", self.values)):
            unused = [name for name in given if name not in self.used]
            if unused:
                listed = ", ".join(unused)
                raise invalid(
                    f"Value provided in ExpressionAttribute{member} unused in expressions: keys: {{{listed}}}"
                )
