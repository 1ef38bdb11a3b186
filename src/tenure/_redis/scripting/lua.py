"""The Python exports of `lua.pyx`."""

# ruff: noqa: F401
from tenure._redis.scripting.compiled import library_path, open_library, scripts_lacking
