"""DynamoDB numbers: exact decimals with up to 38 digits.

Numbers are sent and stored as text. `canonical_number` normalizes that text, so that equal numbers are equal strings.
"""

import re
from decimal import Context, Decimal, DecimalException, Inexact, InvalidOperation, Overflow, Subnormal
from functools import lru_cache
lazy from collections.abc import Callable

from tenure.adapters.dynamodb.errors import ApiError, invalid

__all__ = ["add", "canonical_number", "parse_decimal", "size", "subtract"]

MAX_DIGITS = 38
MAX_TEXT_LENGTH = 1000  # enough for any storable number, even with a few redundant zeros

# Stricter than `Decimal`, which also accepts "NaN", "Infinity", underscores and non-ASCII digits.
NUMBER_PATTERN = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?", re.ASCII)
EXACT_CONTEXT = Context(prec=MAX_DIGITS, Emax=125, Emin=-130, traps=[Inexact, Overflow, Subnormal, InvalidOperation])


def canonical_number(text: str) -> str:
    """Return the canonical form of the number in `text`.

    Raises:
        ApiError: `text` is not a number, or cannot be stored exactly.
    """
    if text.isdecimal() and text.isascii() and text[0] != "0" and len(text) <= MAX_DIGITS:
        return text
    if len(text) > MAX_TEXT_LENGTH or NUMBER_PATTERN.fullmatch(text) is None:
        raise invalid(
            f"The parameter cannot be converted to a numeric value{': ' + text[:MAX_TEXT_LENGTH] if text else ''}"
        )
    try:
        return format_decimal(EXACT_CONTEXT.create_decimal(text))
    except DecimalException as error:
        raise out_of_range_error(error) from None


@lru_cache(4096)
def parse_decimal(text: str) -> Decimal:
    """Parse a canonical number."""
    return Decimal(text)


def add(left: str, right: str) -> str:
    """Add two canonical numbers exactly."""
    return calculate(EXACT_CONTEXT.add, left, right)


def subtract(left: str, right: str) -> str:
    """Subtract two canonical numbers exactly."""
    return calculate(EXACT_CONTEXT.subtract, left, right)


def calculate(operation: Callable[[Decimal, Decimal], Decimal], left: str, right: str) -> str:
    """Apply an operation to two canonical numbers. Raises `ApiError` if the result cannot be stored exactly."""
    try:
        return format_decimal(operation(parse_decimal(left), parse_decimal(right)))
    except Subnormal as error:
        raise out_of_range_error(error) from None
    except DecimalException:  # AWS also reports a result with too many digits as an overflow
        raise out_of_range_error(Overflow()) from None


def size(text: str) -> int:
    """Return the bytes a number adds to an item's size: about one per two significant digits, plus one."""
    digits = text.lstrip("-")
    whole, _, fraction = digits.partition(".")
    if not fraction:
        whole = whole.rstrip("0")
    elif whole == "0":
        whole, fraction = "", fraction.lstrip("0")
    return 1 + (len(whole) + 1) // 2 + (len(fraction) + 1) // 2 + (len(digits) != len(text))


def format_decimal(number: Decimal) -> str:
    """Format a number without an exponent or redundant zeros. Zero has no sign."""
    if not number:
        return "0"
    return format(number.normalize(EXACT_CONTEXT), "f")


def out_of_range_error(error: DecimalException) -> ApiError:
    """Convert a `decimal` exception to the corresponding DynamoDB error."""
    if isinstance(error, Overflow):
        return invalid("Number overflow. Attempting to store a number with magnitude larger than supported range")
    if isinstance(error, Subnormal):
        return invalid("Number underflow. Attempting to store a number with magnitude smaller than supported range")
    return invalid("Attempting to store more than 38 significant digits in a Number")
