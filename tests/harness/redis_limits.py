"""Raises the fixed timeouts of Redis commands (5 s) and scripts (4 s), so that stalls do not fail tests."""

import contextlib
from unittest import mock
lazy from collections.abc import Iterator

from tests.harness.waiting import HANG_S

from tenure._redis.connections import edge
from tenure._redis.scripting.script_runs import limit_scripts

_script_limits = [(4000, 1000)]  # a stack, with the defaults at the bottom


@contextlib.contextmanager
def long_time_limits(*, script_ms: int = round(HANG_S * 1000), busy_after_ms: int | None = None) -> Iterator[None]:
    """Raise the limits for in-process members started in this block, and for all scripts run in it.

    Other clients get BUSY after `busy_after_ms`, which defaults to the script timeout.
    """
    _script_limits.append((script_ms, busy_after_ms or script_ms))
    limit_scripts(*_script_limits[-1])
    try:
        with mock.patch.dict(edge.DEFAULTS, time_limit_ns=round(HANG_S * 1e9)):
            yield
    finally:
        _script_limits.pop()
        limit_scripts(*_script_limits[-1])
