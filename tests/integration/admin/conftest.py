"""Real members with admin endpoints, and the system's Chromium."""

import contextlib

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.processes import plain
from tests.harness.product_timeouts import lengthen, long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.skips import installed
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure.admin

from .endpoints import TOKEN


@pytest.fixture
def member(tmp_path, monkeypatch):
    """An empty store with one member. Its settings and schedules start without the usual delay."""
    monkeypatch.setattr("tenure._services.schedules.runner.SETTLING_S", 0)
    monkeypatch.setattr("tenure._services.settings.catalog.SETTLING_S", 0)
    lengthen(monkeypatch)
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as store:
        yield store


@pytest.fixture
def member_page(member):
    with tenure.admin.serve(member, token=TOKEN) as endpoint:
        yield endpoint


@pytest.fixture
def cluster():
    with LocalCluster(redis=True) as running:
        yield running


@pytest.fixture
def endpoints(cluster):
    """Admin endpoints by member id. Each has the others' addresses and requires TOKEN."""
    admins = free_addresses(cluster.stores)
    with contextlib.ExitStack() as stack:
        yield {
            id: stack.enter_context(tenure.admin.serve(store, admins[id], token=TOKEN, admins=admins))
            for id, store in cluster.stores.items()
        }


@pytest.fixture(scope="module")
def store():
    with LocalCluster(1, redis=True) as running:
        yield running.leader


@pytest.fixture(scope="module")
def without_token(store):
    with tenure.admin.serve(store) as endpoint:
        yield endpoint


@pytest.fixture(scope="module")
def with_token(store):
    with tenure.admin.serve(store, token=TOKEN) as endpoint:
        yield endpoint


@pytest.fixture(scope="module")
def browser():
    playwright = pytest.importorskip("playwright.sync_api")
    chromium = installed("chromium")  # a browser is optional for contributors; CI's strict mode fails without it
    playwright.expect.set_options(timeout=1000 * HANG_S)
    only_loopback = "--host-resolver-rules=MAP rebound.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
    with playwright.sync_playwright() as driver:
        yield driver.chromium.launch(executable_path=chromium, args=[only_loopback, "--no-proxy-server"], env=plain())


@pytest.fixture
def page(browser):
    """A browser tab that fails the test on any script error or content security policy violation."""
    errors = []
    with browser.new_context(viewport={"width": 1180, "height": 800}, ignore_https_errors=True) as context:
        context.set_default_timeout(1000 * HANG_S)
        tab = context.new_page()
        tab.on("pageerror", lambda error: errors.append(error))  # noqa: PLW0108 - Playwright takes no built-in method
        tab.on("console", lambda message: "Content Security" in message.text and errors.append(message.text))
        yield tab
    assert errors == []
