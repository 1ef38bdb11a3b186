"""How a test says that the machine was too slow for it, which is the only failure that `turns.py` repeats.

A test uses `fast_enough` in place of `assert` for what a starved machine can spoil although the product is right: an
upper bound on elapsed time, a number of operations done in a fixed time, a leader that stays in office. The test then
goes on. `TooSlow` is raised only after all its other checks have passed, so it cannot hide a wrong result.

A wait for a condition that never comes is a hang. It stays an `assert`.
"""

from __future__ import annotations

import os
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

SLOWDOWN = 5 if "TENURE_SANITIZED" in os.environ else 1  # how much more time an instrumented build gets

_missed: list[str] = []


class TooSlow(Exception):
    """The machine was too slow for this test, and nothing else was wrong."""


def fast_enough(condition: object, otherwise: str) -> None:
    """Unless `condition` holds, the running test ends with `TooSlow(otherwise)` in place of passing."""
    if not condition:
        _missed.append(otherwise)


def took_less(took_s: float, limit_s: float) -> None:
    """An upper bound on elapsed time, as `fast_enough`. An instrumented build gets more."""
    limit_s *= SLOWDOWN
    fast_enough(took_s < limit_s, f"it took {took_s:.4g} s, and the limit is {limit_s:g} s")


@contextmanager
def judged() -> Iterator[None]:
    """Raise `TooSlow` at the end if the body missed a condition. An exception of the body comes first."""
    try:
        yield
        if _missed:
            raise TooSlow("; ".join(_missed))
    except Exception as error:
        if _missed and not isinstance(error, TooSlow):
            error.add_note(f"Also, the machine was too slow: {'; '.join(_missed)}")
        raise
    finally:
        _missed.clear()
