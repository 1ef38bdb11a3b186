"""The parser's output: small immutable trees that are independent of a request's names and values.

Requests with the same expression can therefore share a tree. The `bind` functions add the names and values.
"""

from dataclasses import dataclass

__all__ = ["Action", "Alias", "All", "Any", "Call", "Condition", "Not", "Operand", "Path", "Placeholder", "Test"]


class Alias(str):
    """A key in ExpressionAttributeNames, including its `#`."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Path:
    """The path to a value in an item: names, aliases and list indexes."""

    parts: tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class Placeholder:
    """A key in ExpressionAttributeValues, including its `:`."""

    name: str


@dataclass(frozen=True, slots=True)
class Call:
    """A function or an operator that returns a value: `size`, `if_not_exists`, `list_append`, `+`, `-`."""

    function: str
    operands: tuple[Operand, ...]


type Operand = Path | Placeholder | Call


@dataclass(frozen=True, slots=True)
class Test:
    """A comparison or a call to a boolean function."""

    operator: str
    operands: tuple[Operand, ...]


@dataclass(frozen=True, slots=True)
class Not:
    """True if `condition` is false."""

    condition: Condition


@dataclass(frozen=True, slots=True)
class All:
    """True if all of the conditions are true."""

    conditions: tuple[Condition, ...]


@dataclass(frozen=True, slots=True)
class Any:
    """True if any of the conditions is true."""

    conditions: tuple[Condition, ...]


type Condition = Test | Not | All | Any


@dataclass(frozen=True, slots=True)
class Action:
    """One action in an update expression. `section` is SET, REMOVE, ADD or DELETE."""

    section: str
    path: Path
    operand: Operand | None = None
