"""Deliberate bugs, with which test_checks.py shows that each check can fail. `--plant NAME` adds one to a run."""

from tests.virtual_time.driver.planted import (  # noqa: F401
    connections,
    cross_group,
    data,
    lifecycle,
    membership,
    mirrors,
    services,
    turns,
    unsupported,
)
from tests.virtual_time.driver.planted.planting import BUGS


def plant(name: str) -> None:
    BUGS[name]()
