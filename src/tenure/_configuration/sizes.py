"""Sizes as people write them in settings files, flags and variables. The units are those of SI and Kubernetes."""

from __future__ import annotations

import re
from fractions import Fraction

from tenure.errors import InvalidArgument

__all__ = ["size_in_bytes"]

SIZE = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?)\s*(?:([kmgt])(i)?)?b?", re.IGNORECASE)
PREFIXES = "kmgt"


def size_in_bytes(name: str, text: str) -> int:
    """Interpret the setting `name`. "512MB" and "512M" count in thousands, "512MiB" and "512Mi" in 1024s."""
    found = SIZE.fullmatch(text.strip())
    if found is None or (not found[2] and "." in found[1]):
        raise InvalidArgument(
            f"config: {name}: {text!r} is not a positive whole number, nor a size such as 512MB, 512MiB or 1.5GB",
            field=name,
        )
    power = PREFIXES.index(found[2].lower()) + 1 if found[2] else 0
    return int(Fraction(found[1]) * (1024 if found[3] else 1000) ** power)
