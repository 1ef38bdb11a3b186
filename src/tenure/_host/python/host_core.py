"""The Python exports of `host_core.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import (
    BOOK_MEMBERS,
    CAMPAIGN,
    CHANGE,
    CUT_OFF,
    DELIVER,
    PROPOSE,
    READ,
    RELEASE_GRANT,
    SNAPSHOT,
    STEP_DOWN,
    TRANSFER,
    CoreError,
    HostCore,
)
