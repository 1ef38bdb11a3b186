"""The Python exports of `script_runs.pyx`."""

# ruff: noqa: F401
from tenure._redis.scripting.compiled import limit_scripts
