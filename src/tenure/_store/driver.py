"""The Python exports of `driver.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import BLOCKED, KINDS, MALFORMED, NO_MEMORY, TOO_LARGE, Driver, touched_by
from tenure._store.compiled import REQUEST_DONE as DONE
