"""The built-in dictionary types. `frozendict`, which is new in Python 3.15, is not a subclass of `dict`."""

from __future__ import annotations

import builtins
from typing import Any

__all__ = ["DICT_TYPES", "FROZEN_DICT_TYPES"]

FROZEN_DICT_TYPES: tuple[type[dict[Any, Any]], ...] = (
    (vars(builtins)["frozendict"],) if "frozendict" in vars(builtins) else ()
)
DICT_TYPES: tuple[type[dict[Any, Any]], ...] = (dict, *FROZEN_DICT_TYPES)
