"""The types of the standard library that a dataclass stores as JSON strings, such as dates and UUIDs.

The texts are those that pydantic writes, except that bytes are in Base64. So a program can later move to pydantic.
"""

import base64
import re
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID
lazy from collections.abc import Callable

SECONDS = r"(?P<seconds>\d+)(?:\.(?P<fraction>\d{1,6}))?"
DURATION_PATTERNS = (
    re.compile(rf"(?P<sign>-?){SECONDS}"),
    re.compile(
        r"(?P<sign>-?)P(?!$)(?:(?P<weeks>\d+)W)?(?:(?P<days>\d+)D)?"
        rf"(?:T(?!$)(?:(?P<hours>\d+)H)?(?:(?P<minutes>\d+)M)?(?:{SECONDS}S)?)?"
    ),
)


class TextType(NamedTuple):
    """How to read and write one type. `example` shows operators a valid text."""

    kind: type
    parse: Callable[[str], Any]
    format: Callable[[Any], str]
    example: str

    def convert(self, value: object) -> Any:
        """Convert parsed JSON to this type, or raise `ValueError`."""
        try:
            if type(value) is str or (type(value) is int and self.kind in (Decimal, timedelta)):
                return self.parse(str(value))
        except ValueError, ArithmeticError:
            pass  # the parser's message would show the value
        raise ValueError(f"expected text such as {self.example}")


def parse_duration(text: str) -> timedelta:
    """Parse a number of seconds, or an ISO 8601 duration without years and months."""
    for pattern in DURATION_PATTERNS:
        if match := pattern.fullmatch(text):
            parts = match.groupdict("")
            sign, fraction = parts.pop("sign"), parts.pop("fraction")
            parts["microseconds"] = fraction.ljust(6, "0")
            duration = timedelta(**{unit: int(number or 0) for unit, number in parts.items()})
            return -duration if sign else duration
    raise ValueError(text)


def format_duration(duration: timedelta) -> str:
    sign, duration = "-" if duration.days < 0 else "", abs(duration)
    seconds = f"{duration.seconds}.{duration.microseconds:06}".rstrip("0").removesuffix(".")
    return f"{sign}P{f'{duration.days}D' if duration.days else ''}T{seconds}S"


def parse_decimal(text: str) -> Decimal:
    if not (number := Decimal(text)).is_finite():
        raise ValueError(text)
    return number


TEXT_TYPES = {
    text_type.kind: text_type
    for text_type in (
        TextType(datetime, datetime.fromisoformat, datetime.isoformat, "2030-01-31T09:30:00+01:00"),
        TextType(date, date.fromisoformat, date.isoformat, "2030-01-31"),
        TextType(time, time.fromisoformat, time.isoformat, "09:30:00"),
        TextType(timedelta, parse_duration, format_duration, "P1DT12H, or a number of seconds"),
        TextType(Decimal, parse_decimal, str, "9.90"),
        TextType(UUID, UUID, str, "12345678-1234-5678-1234-567812345678"),
        TextType(Path, Path, str, "reports/today.txt"),
        TextType(
            bytes,
            lambda text: base64.b64decode(text, validate=True),
            lambda data: base64.b64encode(data).decode(),
            "aGk=, in Base64",
        ),
    )
}
TEXT_CLASSES = tuple(TEXT_TYPES)


def as_text_form(value: object) -> str:
    """Return the text of an instance of `TEXT_CLASSES`."""
    return next(TEXT_TYPES[base] for base in type(value).__mro__ if base in TEXT_TYPES).format(value)
