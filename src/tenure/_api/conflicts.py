"""Reports a transaction's repeated conflicts, in a warning and in the `Timeout` that ends them."""

import inspect
import math
from functools import partial
from typing import Any

from tenure._process.fork_gate import get_logger
lazy from tenure.errors import Timeout

logger = get_logger("tenure")

ALWAYS_CONFLICTED_ERROR = "every attempt conflicted with another client's writes"
CONFLICTS_BEFORE_WARNING = 100


def mention_conflicts(error: Timeout, conflicts: int) -> None:
    """Add the number of earlier conflicts to the message of an attempt's `Timeout`."""
    if conflicts:
        attempts = "1 earlier attempt" if conflicts == 1 else f"{conflicts} earlier attempts"
        error.args = (f"{error}; {attempts} conflicted with other writes",)


def warn_if_endless(function: object, conflicts: int, deadline: float | None) -> None:
    """Warn once if a transaction without a deadline keeps conflicting."""
    if conflicts == CONFLICTS_BEFORE_WARNING and deadline in {None, math.inf}:
        logger.warning(
            "the transaction %s has had %d conflicts in a row, and is still being retried: either many clients change "
            "the same keys, or the function writes through the store instead of its argument. Pass `timeout` to "
            "limit the attempts",
            name_of(function),
            conflicts,
            extra={"event": "many_conflicts"},
        )


def name_of(function: Any) -> str:
    """Return the function's name. Unlike `repr`, it cannot reveal the arguments of a `partial`."""
    function = inspect.unwrap(function)
    while isinstance(function, partial):
        function = function.func
    return str(getattr(function, "__qualname__", type(function).__name__))
