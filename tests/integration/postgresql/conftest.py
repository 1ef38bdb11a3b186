"""`site` is an empty store on the shared server. `broken` runs a hazard test with and without its safeguard."""

import contextlib

import pytest
from tests.harness.postgresql_server import Server, shared_server
from tests.harness.waiting import HANG_S
from tests.integration.postgresql.sites import ENDLESS_S, Site


@pytest.fixture(autouse=True)
def _long_time_limits():
    """Keep stalls from dropping connections or cutting `open` short. Unaffected by `monkeypatch.undo`."""
    pytest.importorskip("psycopg", exc_type=ImportError)
    from tenure._postgresql import instance_calls, session

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tenure._services.locks.acquisitions.GRACE_S", HANG_S)
        patch.setattr(instance_calls, "OPEN_TIMEOUT_S", HANG_S)
        patch.setattr(session, "RENEWAL_S", ENDLESS_S)
        patch.setattr(session, "SILENCE_S", ENDLESS_S)
        yield


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


@pytest.fixture
def site(stack):
    return Site(shared_server(), stack)


@pytest.fixture
def own_site(stack):
    """A site on a private server that the test may stop or change."""
    return Site(stack.enter_context(Server()), stack)


@pytest.fixture(params=[False, True], ids=["with the rule", "without"])
def broken(request):
    return request.param


@pytest.fixture
def no_late_rows(monkeypatch):
    """Make the server accept long-delayed rows. Locks last correspondingly longer."""
    for name in ("SLACK_MS", "MAX_SLACK_MS"):
        monkeypatch.setattr(f"tenure._postgresql.clock.{name}", round(HANG_S * 1000))
