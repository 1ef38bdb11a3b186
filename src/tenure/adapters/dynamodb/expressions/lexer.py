"""Splits expressions into tokens. Length and token limits are checked here, before parsing."""

import re
from typing import NamedTuple, NoReturn

from tenure.adapters.dynamodb.errors import ApiError, invalid

__all__ = ["END_TOKEN", "Token", "Tokens", "expression_error"]

MAX_EXPRESSION_BYTES = 4096
MAX_TOKEN_BYTES = 255

END_TOKEN = "<EOF>"
TOKEN_PATTERN = re.compile(
    r"""
    (?P<blank>  [ \t\r\n]+ )
  | (?P<name>   [A-Za-z][A-Za-z0-9_]* )
  | (?P<alias>  \#[A-Za-z0-9_]+ )
  | (?P<value>  :[A-Za-z0-9_]+ )
  | (?P<number> [0-9]+ )
  | (?P<symbol> <> | <= | >= | [=<>+\-,.()\[\]] )
  | (?P<other>  . )
    """,
    re.VERBOSE | re.DOTALL,
)


class Token(NamedTuple):
    """A word or a symbol, and its position."""

    kind: str
    text: str
    start: int
    end: int


def expression_error(which: str, reason: str) -> ApiError:
    """Build the error for an invalid expression. `which` names the request parameter."""
    return invalid(f"Invalid {which}: {reason}")


class Tokens:
    """The tokens of one expression, read from left to right."""

    def __init__(self, which: str, text: str) -> None:
        """Tokenise `text`. `which` names the request parameter.

        Raises:
            ApiError: the expression is empty or too long.
        """
        self.which = which
        self.text = text
        length = len(text.encode())
        if length > MAX_EXPRESSION_BYTES:
            raise self.refused(f"Expression size has exceeded the maximum allowed size; expression size: {length}")
        self.tokens = [
            Token(match.lastgroup or "", match[0], match.start(), match.end())
            for match in TOKEN_PATTERN.finditer(text)
            if match.lastgroup != "blank"
        ]
        if not self.tokens:
            raise self.refused("The expression can not be empty;")
        for token in self.tokens:
            if token.kind in {"alias", "value"} and len(token.text) > MAX_TOKEN_BYTES:
                raise self.refused(
                    "The expression contains a substitution token that is too long; "
                    f"token length: {len(token.text)}, maximum: {MAX_TOKEN_BYTES}"
                )
        self.tokens.append(Token("end", END_TOKEN, len(text), len(text)))
        self.at = 0

    @property
    def next(self) -> Token:
        """The next token, without consuming it."""
        return self.tokens[self.at]

    def take(self) -> Token:
        """Consume and return the next token."""
        token = self.tokens[self.at]
        if token.kind != "end":
            self.at += 1
        return token

    def word(self) -> str:
        """Return the next token in upper case for keyword matching. Returns "" if the token is not a word."""
        token = self.tokens[self.at]
        return token.text.upper() if token.kind == "name" else ""

    def took(self, text: str) -> bool:
        """Consume the next token if it matches `text`, a symbol or keyword. Returns whether it matched."""
        token = self.tokens[self.at]
        if (token.text == text and token.kind == "symbol") or (token.kind == "name" and token.text.upper() == text):
            self.at += 1
            return True
        return False

    def expect(self, text: str) -> None:
        """Consume the symbol or keyword `text`, or raise a syntax error."""
        if not self.took(text):
            self.fail()

    def refused(self, reason: str) -> ApiError:
        """Build a validation error for this expression."""
        return expression_error(self.which, reason)

    def fail(self, at: int | None = None) -> NoReturn:
        """Raise a syntax error, with context, for the token at `at` (by default, the next one)."""
        at = self.at if at is None else at
        first, last = self.tokens[max(at - 1, 0)], self.tokens[min(at + 1, len(self.tokens) - 1)]
        near = self.text[first.start : last.end]
        raise self.refused(f'Syntax error; token: "{self.tokens[at].text}", near: "{near}"')
