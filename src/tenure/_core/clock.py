"""The Python exports of `clock.pyx`."""

# ruff: noqa: F401
from tenure._core.compiled import CLOCK_ID, _set_source, granularity_ns, now_ns, wall_ms
