"""Checks "Stops and reloads" in docs/workers.md by reloading and stopping each server during a job."""

import json
import signal
import time
from dataclasses import replace

import pytest
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.timing import NO_ELECTIONS, settings_of
from tests.harness.waiting import wait_until
from tests.integration.hosts.checker import CRASH, PREPARATION
from tests.integration.hosts.servers import Dropped, UwsgiServer, is_running
from tests.integration.hosts.table import HOSTS, Host
from tests.integration.sharing.workers import keepers

from tenure.errors import TenureError
from tenure.testing import Cluster

pytestmark = pytest.mark.uninstrumented

CONFIG = replace(NO_ELECTIONS, promise_s=0.3)  # leadership changes only by transfer
EDIT, RESTART = "a changed file", "a stop and a start"
EDIT_AGAIN_S = 10  # retry interval for edits that the reloader misses


def server(package, options):
    return Host(package, f"{{python}} -m {package} {options}", workers=2 if "-w 2" in options else 1)


def row(name, host, reload=signal.SIGHUP, status=0, *, in_ci=True):
    """Build a test case. `status` is the server's normal exit status."""
    return pytest.param(host, reload, status, id=name, marks=[] if in_ci else [pytest.mark.release])


def deployed(name):
    return replace(HOSTS[name], command=HOSTS[name].command.replace("application:", "deployed:"))


BIND = "-b 127.0.0.1:{port}"
ROWS = [
    row("gunicorn", deployed("gunicorn-sync")),
    row("uvicorn", server("uvicorn", "deployed:asgi --port {port}"), RESTART, -signal.SIGTERM),
    row("uvicorn-workers", deployed("uvicorn")),
    row("uvicorn-reloader", Host("uvicorn", "{python} deployed.py {port}"), EDIT),
    row("gunicorn-uvicorn", server("gunicorn", f"deployed:asgi {BIND} -w 2 -k uvicorn.workers.UvicornWorker")),
    row("hypercorn", server("hypercorn", f"deployed:asgi {BIND}")),
    row("hypercorn-reloader", server("hypercorn", f"deployed:asgi {BIND} --reload"), EDIT, in_ci=False),
    row("granian", deployed("granian")),
    row("uwsgi", deployed("uwsgi"), in_ci=False),
]


@pytest.fixture
def others(tmp_path):
    """Members 2 and 3. The server under test runs member 1."""
    given = {"config": settings_of(CONFIG), "ttl": ENDLESS_S, "preparation": PREPARATION}
    with Cluster(3, directory=tmp_path, config=CONFIG) as cluster:
        (tmp_path / "store.json").write_text(json.dumps(given | {"members": dict(cluster.addresses)}))
        for store in cluster.stores.values():
            store.increment("founders")
        cluster.stop(1)
        yield list(cluster.stores.values())


class Deployment:
    def __init__(self, server, others):
        self.server, self.others, self.folder = server, others, server.folder

    def notes(self, event, release=None):
        lines = (self.folder / "diary").read_text().split("\n")[:-1]
        return [one for one in map(json.loads, lines) if one["event"] == event and release in (None, one["release"])]

    def begin_long_run(self, release):
        wait_until(lambda: self.server.ask() == release, f"the {release} code answers", ignoring=Dropped)
        (self.folder / f"hold-{release}").touch()
        wait_until(lambda: self.notes("begun", release), "a long run begins")

    def edit(self):
        due = 0

        def is_noticed():
            nonlocal due
            if time.monotonic() > due:
                (self.folder / "deployed.py").touch()
                due = time.monotonic() + EDIT_AGAIN_S
            return self.notes("stopping")

        wait_until(is_noticed, "the reloader ends its worker")

    def await_idle(self):
        if isinstance(self.server, UwsgiServer):
            self.server.await_idle_workers()

    def stop(self, status):
        self.await_idle()
        assert self.server.mains[-1].stop(self.server.host.stop) == status

    def leader(self):
        return self.others[0].engine.status().leader

    def give_leadership(self):
        for store in self.others:
            if store.engine.status().leader == store.engine.member_id:
                store.engine.transfer_leadership(1)
        return self.leader() == 1


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(("host", "reload", "status"), ROWS)
def test_reload_and_stop_let_jobs_finish_and_release_locks(tmp_path, others, host, reload, status):
    if not host.is_installed():
        pytest.skip(f"{host.needs} is not installed")
    store = others[0]
    with host.server(host, tmp_path) as server:
        server.callback(lambda: print(server.log.read_text(errors="replace")[-20_000:]))
        site = Deployment(server, others)
        (tmp_path / "release").write_text("old")
        server.start()
        site.begin_long_run("old")
        imports = 1 if isinstance(server, UwsgiServer) else host.workers
        wait_until(lambda: len(site.notes("imported")) >= imports, "all workers have the old code")

        (tmp_path / "next").write_text("new")
        (tmp_path / "next").replace(tmp_path / "release")
        if reload == RESTART:
            site.stop(status)
            server.start()
        elif reload == EDIT:
            site.edit()
        else:
            site.await_idle()
            server.mains[-1].send_signal(reload)
        old = {one["pid"] for one in site.notes("imported", "old") + site.notes("run", "old")} - {server.mains[-1].pid}
        wait_until(lambda: not any(map(is_running, old)), "the old workers end")
        assert site.notes("finished", "old")
        old_runs, new_runs = len(site.notes("run", "old")), len(site.notes("run", "new"))
        wait_until(lambda: len(site.notes("run", "new")) > new_runs + 10, "the new code runs")
        assert len(site.notes("run", "old")) == old_runs
        if "deployed.py" in host.command:
            wait_until((tmp_path / "parent").exists, "the parent runs the schedule that its workers lack")

        site.begin_long_run("new")
        wait_until(site.give_leadership, "the server's member leads", ignoring=TenureError)
        site.stop(status)
        assert site.notes("finished", "new")
        wait_until(lambda: site.leader() in (2, 3) and not keepers(tmp_path), "the member hands over and ends")
        assert store["exports"] == b"2"
        assert store.lock("export").owner() is None
        assert store.elected("chief").owner() is None
        assert not CRASH.search(server.log.read_text(errors="replace"))
