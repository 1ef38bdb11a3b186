"""Runs one application with every kind of store in every real server from `table.py`."""

import contextlib
from functools import partial
from itertools import product

import pytest
from tests.harness.postgresql_server import new_store
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.hosts.checker import Checker
from tests.integration.hosts.table import HOSTS, gunicorn

import tenure

pytestmark = pytest.mark.uninstrumented


@contextlib.contextmanager
def shared(directory):
    yield {"call": "open", "arguments": [str(directory)], "options": {"shared": True}}


@contextlib.contextmanager
def connect(directory):
    with tenure.open(directory, redis="127.0.0.1:0", config=STABLE) as member:
        yield {"call": "connect", "arguments": [member.engine.redis_address], "options": {"timeout": HANG_S}}


@contextlib.contextmanager
def postgresql(directory, **options):
    yield {"call": "open", "arguments": [new_store()], "options": options}


STORES = {
    "shared": shared,
    "connect": connect,
    "postgresql": postgresql,
    "shared-postgresql": partial(postgresql, shared=True),
}


# CI runs every row with a shared store, and each server with one other kind. The release check runs the rest.
IN_CI = {
    *product(HOSTS, ["shared"]),
    *product(["gunicorn-sync", "uvicorn", "celery-prefork", "multiprocessing-fork"], ["connect"]),
    *product(["gunicorn-gevent", "granian"], ["postgresql"]),
    *product(["uwsgi-threads", "rq"], ["shared-postgresql"]),
}
IN_CI -= {*product(["gunicorn-sync", "uvicorn", "granian"], ["shared"])}  # covered by `test_stop_and_reload.py`
CASES = [
    pytest.param(
        name,
        kind,
        marks=[pytest.mark.speed] * host.may_skip_exit_hooks + [pytest.mark.release] * ((name, kind) not in IN_CI),
    )
    for name, host in HOSTS.items()
    for kind in STORES
]


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(("name", "kind"), CASES)
def test_application_survives_worker_recycling_reload_and_shutdown(tmp_path, name, kind):
    host = HOSTS[name]
    if not host.is_installed():
        pytest.skip(f"{host.needs} is not installed")
    with STORES[kind](tmp_path / "data") as opening, host.server(host, tmp_path) as server:
        server.callback(lambda: print(server.log.read_text(errors="replace")[-20_000:]))
        checker = Checker(server, opening)
        checker.run()
        with getattr(tenure, opening["call"])(*opening["arguments"], **opening["options"]) as store:
            checker.check_what_is_left(store)


SLOW_BOOT = """
import pathlib, threading, time

def post_fork(server, worker):
    time.sleep(2.5)  # longer than tenure waits for gevent in any case
    pathlib.Path("threads").write_text(" ".join(one.name for one in threading.enumerate()))
"""


def test_no_thread_starts_in_a_slow_worker_before_gevent_patches_it(tmp_path):
    """A link thread started during patching never runs, so every call would time out."""
    pytest.importorskip("gevent")
    host = gunicorn("-k gevent --preload -w 1 -c slow_boot.py")
    (tmp_path / "slow_boot.py").write_text(SLOW_BOOT)
    with shared(tmp_path / "data") as opening, host.server(host, tmp_path) as server:
        checker = Checker(server, opening)
        server.start()
        checker.schedule_goes_on()
        assert "tenure" not in wait_until(
            lambda: (tmp_path / "threads").exists() and (tmp_path / "threads").read_text()
        )
        checker.visit("first")
        server.stop()
