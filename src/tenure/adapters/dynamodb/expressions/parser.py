"""Parses condition, filter, key condition, projection and update expressions.

Conditions are parsed with an explicit stack, so nested parentheses need no recursion. The limit on operators also
bounds a tree's depth. Parse trees are cached by expression text.
"""

from functools import lru_cache
from typing import NamedTuple

from tenure.adapters.dynamodb.expressions import syntax
from tenure.adapters.dynamodb.expressions.lexer import Tokens
from tenure.adapters.dynamodb.expressions.reserved import RESERVED_WORDS
from tenure.adapters.dynamodb.expressions.syntax import Action, Alias, Call, Condition, Operand, Path, Placeholder, Test
lazy from tenure.adapters.dynamodb.errors import ApiError

__all__ = ["condition", "projection", "update"]

MAX_OPERATORS = 300
MAX_IN_OPERANDS = 100
MAX_NESTING_DEPTH = 32
CACHE_SIZE = 1024  # the number of parse trees to cache for each kind of expression

COMPARISONS = frozenset({"=", "<>", "<", "<=", ">", ">="})
TEST_FUNCTIONS = {
    "attribute_exists": 1,
    "attribute_not_exists": 1,
    "attribute_type": 2,
    "begins_with": 2,
    "contains": 2,
}
PATH_FUNCTIONS = frozenset({"attribute_exists", "attribute_not_exists"})  # functions whose argument must be a path
VALUE_FUNCTIONS = {"if_not_exists": 2, "list_append": 2}
PRECEDENCE = {"OR": 1, "AND": 2, "NOT": 3}
SECTIONS = ("SET", "REMOVE", "ADD", "DELETE")


@lru_cache(CACHE_SIZE)
def condition(which: str, text: str) -> Condition:
    """Parse a condition. `which` names the request parameter."""
    return Parser(Tokens(which, text)).condition()


@lru_cache(CACHE_SIZE)
def projection(which: str, text: str) -> tuple[Path, ...]:
    """Parse a projection into its paths."""
    parser = Parser(Tokens(which, text))
    paths = [parser.path()]
    while parser.tokens.took(","):
        paths.append(parser.path())
    parser.end()
    return tuple(paths)


@lru_cache(CACHE_SIZE)
def update(which: str, text: str) -> tuple[Action, ...]:
    """Parse an update into its actions."""
    return Parser(Tokens(which, text)).update()


class Open(NamedTuple):
    """An operator or opening parenthesis that is waiting for its right-hand side."""

    operator: str
    at: int


class Parser:
    """Parses one expression."""

    def __init__(self, tokens: Tokens) -> None:
        self.tokens = tokens
        self.operators = 0
        self.level = 0

    def condition(self) -> Condition:
        """Read a condition: cond OR cond | cond AND cond | NOT cond | ( cond ) | test."""
        tokens = self.tokens
        waiting: list[Open] = []
        ready: list[Condition] = []
        closed: tuple[int, int] | None = None  # the last pair of parentheses
        while True:
            if tokens.next.text == "(":
                waiting.append(Open("(", tokens.at))
                tokens.take()
                continue
            if tokens.word() == "NOT":
                waiting.append(Open("NOT", tokens.at))
                tokens.take()
                self.count()
                continue
            ready.append(self.test())
            while tokens.next.text == ")" and any(entry.operator == "(" for entry in waiting):
                while waiting[-1].operator != "(":
                    reduce_operator(waiting.pop().operator, ready)
                pair = (waiting.pop().at, tokens.at)
                if closed == (pair[0] + 1, pair[1] - 1):
                    raise tokens.refused("The expression has redundant parentheses;")
                closed = pair
                tokens.take()
            operator = tokens.word()
            if operator not in {"AND", "OR"}:
                break
            while waiting and PRECEDENCE.get(waiting[-1].operator, 0) >= PRECEDENCE[operator]:
                reduce_operator(waiting.pop().operator, ready)
            waiting.append(Open(operator, tokens.at))
            tokens.take()
            self.count()
        self.end()
        while waiting:
            last = waiting.pop()
            if last.operator == "(":
                tokens.fail()
            reduce_operator(last.operator, ready)
        (tree,) = ready
        return tree

    def test(self) -> Test:
        """Read a test: x (= <> < <= > >=) x | x BETWEEN x AND x | x IN (x, ...) | function(x, ...)."""
        tokens = self.tokens
        at = tokens.at
        if tokens.next.kind == "name" and tokens.tokens[at + 1].text == "(" and tokens.next.text != "size":
            return self.boolean_function()
        left = self.operand()
        token = tokens.take()
        word = token.text.upper() if token.kind == "name" else ""
        if token.kind == "symbol" and token.text in COMPARISONS:
            self.count()
            return Test(token.text, (left, self.operand()))
        if word == "BETWEEN":
            self.count()
            low = self.operand()
            tokens.expect("AND")
            return Test("BETWEEN", (left, low, self.operand()))
        if word == "IN":
            self.count()
            tokens.expect("(")
            members = self.operands()
            if len(members) > MAX_IN_OPERANDS:
                raise tokens.refused(
                    "Incorrect number of operands for operator or function; "
                    f"operator or function: IN, number of operands: {len(members) + 1}"
                )
            return Test("IN", (left, *members))
        if isinstance(left, Call) and tokens.tokens[at + 1].text == "(":
            raise self.misused_function_error(left.function)
        return tokens.fail(tokens.at if token.kind == "end" else tokens.at - 1)

    def boolean_function(self) -> Test:
        """Read a call to a boolean function."""
        tokens = self.tokens
        name = tokens.take().text
        tokens.take()
        if name in VALUE_FUNCTIONS:
            raise tokens.refused(f"The function is not allowed in a condition expression; function: {name}")
        if name not in TEST_FUNCTIONS:
            raise tokens.refused(f"Invalid function name; function: {name}")
        self.count()
        operands = self.operands()
        self.check_operand_count(name, operands, TEST_FUNCTIONS[name])
        if name in PATH_FUNCTIONS and not isinstance(operands[0], Path):
            raise tokens.refused(f"Operator or function requires a document path; operator or function: {name}")
        return Test(name, operands)

    def operands(self) -> tuple[Operand, ...]:
        """Read a comma-separated list, including its closing parenthesis."""
        operands = [self.operand()]
        while self.tokens.took(","):
            operands.append(self.operand())
        self.tokens.expect(")")
        return tuple(operands)

    def operand(self) -> Operand:
        """Read an operand: path | :value | size(path or :value)."""
        tokens = self.tokens
        if tokens.next.kind == "value":
            return Placeholder(tokens.take().text)
        if tokens.next.kind == "name" and tokens.tokens[tokens.at + 1].text == "(":
            name = tokens.take().text
            tokens.take()
            if name in TEST_FUNCTIONS or name in VALUE_FUNCTIONS:
                raise self.misused_function_error(name)
            if name != "size":
                raise tokens.refused(f"Invalid function name; function: {name}")
            self.count()
            measured = [self.measured()]
            while tokens.took(","):
                measured.append(self.measured())
            tokens.expect(")")
            self.check_operand_count(name, measured, 1)
            return Call(name, tuple(measured))
        return self.path()

    def measured(self) -> Operand:
        """Read the argument of `size`: path | :value."""
        tokens = self.tokens
        if tokens.next.kind == "value":
            return Placeholder(tokens.take().text)
        if tokens.next.kind == "name" and tokens.tokens[tokens.at + 1].text == "(":
            raise self.misused_function_error(tokens.next.text)
        return self.path()

    def path(self) -> Path:
        """Read a path: name { .name | [number] }."""
        tokens = self.tokens
        parts: list[str | int] = [self.name()]
        while True:
            if tokens.took("."):
                parts.append(self.name())
            elif tokens.took("["):
                if tokens.next.kind != "number":
                    tokens.fail()
                index = tokens.take().text
                if len(index) > 9:
                    raise tokens.refused(f"List index is not within the allowable range; index: [{index}]")
                parts.append(int(index))
                tokens.expect("]")
            else:
                break
        if len(parts) > MAX_NESTING_DEPTH:
            raise tokens.refused(f"The document path has too many nesting elements; nesting levels: {len(parts)}")
        return Path(tuple(parts))

    def name(self) -> str:
        """Read one path element: a bare name or an alias."""
        tokens = self.tokens
        token = tokens.next
        if token.kind == "alias":
            return Alias(tokens.take().text)
        if token.kind != "name":
            tokens.fail()
        if token.text.upper() in RESERVED_WORDS:
            raise tokens.refused(f"Attribute name is a reserved keyword; reserved keyword: {token.text}")
        return tokens.take().text

    def update(self) -> tuple[Action, ...]:
        """Read an update: { SET path = v, ... | REMOVE path, ... | ADD path :v, ... | DELETE path :v, ... }."""
        tokens = self.tokens
        actions: list[Action] = []
        seen: set[str] = set()
        while tokens.next.kind != "end":
            section = tokens.word()
            if section not in SECTIONS:
                tokens.fail()
            if section in seen:
                raise tokens.refused(f'The "{section}" section can only be used once in an update expression;')
            seen.add(section)
            tokens.take()
            actions.append(self.action(section))
            while tokens.took(","):
                actions.append(self.action(section))
        return tuple(actions)

    def action(self, section: str) -> Action:
        """Read one action in a SET, REMOVE, ADD or DELETE section."""
        tokens = self.tokens
        path = self.path()
        if section == "REMOVE":
            self.count()
            return Action(section, path)
        if section == "SET":
            tokens.expect("=")
            self.count()
            return Action(section, path, self.sum())
        if tokens.next.kind != "value":
            tokens.fail()
        self.count()
        return Action(section, path, Placeholder(tokens.take().text))

    def sum(self) -> Operand:
        """Read the right side of SET: v | v + v | v - v, or one of them in parentheses."""
        left = self.new_value()
        for operator in ("+", "-"):
            at = self.tokens.at
            if self.tokens.took(operator):
                self.count()
                right = self.new_value()
                if is_sum(left) or is_sum(right):
                    self.tokens.fail(at)
                self.reject_list_append(left, right)
                return Call(operator, (left, right))
        return left

    def new_value(self) -> Operand:
        """Read an operand of an update: path | :value | if_not_exists(path, v) | list_append(v, v) | ( v )."""
        tokens = self.tokens
        self.level += 1
        if self.level > MAX_NESTING_DEPTH:
            raise tokens.refused(f"The expression has too many nesting levels; nesting levels: {self.level}")
        if tokens.took("("):
            if tokens.next.text == "(":
                raise tokens.refused("The expression has redundant parentheses;")
            value = self.sum()
            tokens.expect(")")
        elif tokens.next.kind == "value":
            value = Placeholder(tokens.take().text)
        elif tokens.next.kind == "name" and tokens.tokens[tokens.at + 1].text == "(":
            value = self.value_function()
        else:
            value = self.path()
        self.level -= 1
        return value

    def value_function(self) -> Call:
        """Read if_not_exists(path, v) or list_append(v, v)."""
        tokens = self.tokens
        name = tokens.take().text
        tokens.take()
        if name not in VALUE_FUNCTIONS:
            known = name in TEST_FUNCTIONS or name == "size"
            reason = "The function is not allowed in an update expression" if known else "Invalid function name"
            raise tokens.refused(f"{reason}; function: {name}")
        self.count()
        operands: list[Operand] = []
        while not operands or tokens.took(","):
            at = tokens.at
            operands.append(self.new_value())
            if is_sum(operands[-1]):
                tokens.fail(at)
        tokens.expect(")")
        self.check_operand_count(name, operands, VALUE_FUNCTIONS[name])
        self.reject_list_append(*operands)
        if name == "if_not_exists" and not isinstance(operands[0], Path):
            raise tokens.refused(f"Operator or function requires a document path; operator or function: {name}")
        return Call(name, tuple(operands))

    def reject_list_append(self, *operands: Operand) -> None:
        """Reject list_append as an operand: it is only allowed as the whole right side of SET."""
        if any(isinstance(operand, Call) and operand.function == "list_append" for operand in operands):
            raise self.misused_function_error("list_append")

    def misused_function_error(self, name: str) -> ApiError:
        """Build the error for a known function in a position where it is not allowed."""
        return self.tokens.refused(
            f"The function is not allowed to be used this way in an expression; function: {name}"
        )

    def check_operand_count(self, name: str, operands: tuple[Operand, ...] | list[Operand], wanted: int) -> None:
        """Reject a function that was given too few or too many operands."""
        if len(operands) != wanted:
            raise self.tokens.refused(
                "Incorrect number of operands for operator or function; "
                f"operator or function: {name}, number of operands: {len(operands)}"
            )

    def count(self) -> None:
        """Count an operator or function, and enforce the limit."""
        self.operators += 1
        if self.operators > MAX_OPERATORS:
            raise self.tokens.refused(f"The expression contains too many operators; operator count: {self.operators}")

    def end(self) -> None:
        """Raise a syntax error if any tokens remain."""
        if self.tokens.next.kind != "end":
            self.tokens.fail()


def is_sum(operand: Operand) -> bool:
    """Whether `operand` is a sum or difference, which cannot be nested in another operation."""
    return isinstance(operand, Call) and operand.function in {"+", "-"}


def reduce_operator(operator: str, ready: list[Condition]) -> None:
    """Replace the operands on top of `ready` with a node for `operator`. Chains of AND or OR are flattened."""
    last = ready.pop()
    if operator == "NOT":
        ready.append(syntax.Not(last))
        return
    kind = syntax.All if operator == "AND" else syntax.Any
    first = ready.pop()
    ready.append(kind((*first.conditions, last) if isinstance(first, kind) else (first, last)))
