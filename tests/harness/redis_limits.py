"""A Redis command has five seconds, and a script four. `Config` sets neither, and a stalled test must reach neither."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING
from unittest import mock

from tests.harness.waiting import HANG_S

from tenure._redis.connections import edge
from tenure._redis.scripting.script_runs import limit_scripts

if TYPE_CHECKING:
    from collections.abc import Iterator

_script_limits = [(4000, 1000)]  # the product's own, then those of the open blocks


@contextlib.contextmanager
def long_time_limits(*, script_ms: int = round(HANG_S * 1000), busy_after_ms: int | None = None) -> Iterator[None]:
    """Applies to the members that start in this process during the block, and to all scripts that run in it.

    `busy_after_ms` is when other clients get BUSY. None: only once the script's time is up.
    """
    _script_limits.append((script_ms, busy_after_ms or script_ms))
    limit_scripts(*_script_limits[-1])
    try:
        with mock.patch.dict(edge.DEFAULTS, time_limit_ns=round(HANG_S * 1e9)):
            yield
    finally:
        _script_limits.pop()
        limit_scripts(*_script_limits[-1])
