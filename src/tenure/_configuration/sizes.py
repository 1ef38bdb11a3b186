"""Parses human-readable sizes in settings files, flags and variables, with SI and Kubernetes units."""

import re
from fractions import Fraction

from tenure.errors import InvalidArgument

SIZE_PATTERN = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?)\s*(?:([kmgt])(i)?)?b?", re.IGNORECASE)
UNIT_PREFIXES = "kmgt"


def parse_size(name: str, text: str) -> int:
    """Parse a size for the setting `name`. "MB" and "M" use powers of 1000, and "MiB" and "Mi" powers of 1024."""
    match = SIZE_PATTERN.fullmatch(text.strip())
    if match is None or (not match[2] and "." in match[1]):
        raise InvalidArgument(
            f"config: {name}: {text!r} is not a positive whole number or a size such as 512MB, 512MiB or 1.5GB",
            field=name,
        )
    power = UNIT_PREFIXES.index(match[2].lower()) + 1 if match[2] else 0
    return int(Fraction(match[1]) * (1024 if match[3] else 1000) ** power)
