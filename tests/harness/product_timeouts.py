"""tenure gives up some waits after a second or two, so that an outage cannot block a request or an exit.

A slow machine looks like such an outage. So tests of what happens when the group does answer lengthen these waits.
"""

from dataclasses import replace
from pkgutil import resolve_name

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

ENDLESS_S = 20 * HANG_S  # beyond the time limit of a test: what waits for this fails the test
# For an outage that a test makes. The lease ends soon, and no call ends by the default timeout.
OUTAGE = replace(STABLE, promise_s=0.5, call_timeout_s=ENDLESS_S)

LONG_TIMEOUTS = [
    ("tenure._api.locks.acquisitions", "GRACE_S", HANG_S),
    ("tenure._api.locks.faces", "LEAVING_S", HANG_S),
    ("tenure._api.locks.renewals:give_back_all", "__defaults__", (HANG_S,)),
    ("tenure._api.settings.own_writes", "WAIT_S", HANG_S),
    ("tenure._api.services.calls", "BLOCKS_S", HANG_S),
    ("tenure._api.limits.limiter", "OUTAGE_S", HANG_S),
    ("tenure._api.services.registry", "COUNTS_S", HANG_S),
    ("tenure._api.services.registry", "RUNS_S", HANG_S),
    ("tenure._api.services.registry", "START_S", HANG_S),
    ("tenure._api.schedules.reports", "TOLERANCE_S", HANG_S),
    ("tenure._api.settings.live", "CHILD_WAIT_S", HANG_S),
]
# One line of Python for programs in other processes.
LENGTHEN = (
    f"import pkgutil; [setattr(pkgutil.resolve_name(owner), name, value) for owner, name, value in {LONG_TIMEOUTS}]"
)


def lengthen(monkeypatch):
    for owner, name, value in LONG_TIMEOUTS:
        monkeypatch.setattr(resolve_name(owner), name, value)


@pytest.fixture(autouse=True)
def long_grace_for_locks(monkeypatch):
    """Applies where it is imported. A lock with `timeout=0` gives the group only one second to answer."""
    monkeypatch.setattr("tenure._api.locks.acquisitions.GRACE_S", HANG_S)
    monkeypatch.setattr("tenure._api.locks.faces.LEAVING_S", HANG_S)
