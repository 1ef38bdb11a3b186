"""Tests under uWSGI, which imports the application once and forks workers without Python's fork hooks or the GIL."""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.processes import Process
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import keepers

import tenure

# TENURE_UWSGI selects another build, such as the binary that embeds Python. The wheel is an extension module.
PROGRAM = Path(os.environ.get("TENURE_UWSGI") or Path(sys.executable).with_name("uwsgi"))

pytestmark = [
    pytest.mark.uninstrumented,
    pytest.mark.skipif(not PROGRAM.exists(), reason="uWSGI is not installed for this interpreter"),
]

APPLICATION = """
import asyncio, dataclasses, datetime, json, os, sys, threading, time
import tenure, uwsgi
from tenure._services.schedules import runner as schedule_runner

schedule_runner.SETTLING_S = 0
store = {opening}

# Everything is used once while the application is imported.
settings = store.settings("app/", dataclasses.make_dataclass("Model", [("n", int, 0)]))
watching = store.watch("imports")
with store.lock("import"):
    asyncio.run(store.aio.increment("imports"))
next(watching)
store.json["app/n"] = 1
while settings.n != 1:
    time.sleep(0.01)
store.limit("k", 1000, per=3600)


@store.every(datetime.timedelta(seconds=0.1), name="job", ttl=2)
def job():
    store.set(f"ran/{{uwsgi.worker_id()}}", b"")


threads = [one.name for one in threading.enumerate() if one is not threading.main_thread()]
{ending}


def application(environ, start_response):
    key = environ["PATH_INFO"]
    store[key] = key.encode()
    answer = {{
        "reads": sorted({{store[key].decode() for _ in range(10)}}),
        "visit": store.increment("visits"),
        "allowed": store.limit("k", 1000, per=3600).allowed,
        "n": settings.n,
        "threads": threads,
        "pid": os.getpid(),
    }}
    start_response("200 OK", [])
    return [json.dumps(answer).encode()]
"""
SHARED = f"tenure.open('{{}}', shared=True, config=tenure.Config(call_timeout_s={HANG_S}))"


class Server(Process):
    """Runs uWSGI on a pre-opened listening socket, so that requests queue until its workers have started."""

    def __init__(self, folder, application, options):
        (folder / "app.py").write_text(application)
        # After a reload, the wheel's uWSGI runs outside the virtual environment.
        path = os.pathsep.join([str(Path(tenure.__file__).parent.parent), sysconfig.get_path("platlib")])
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = listener.getsockname()[1]
            super().__init__(
                [PROGRAM, "--http-socket", f"fd://{listener.fileno()}", "--module", "app", "--need-app", *options],
                cwd=folder,
                env=os.environ | {"PYTHONPATH": path},
                pass_fds=[listener.fileno()],
                stdin=subprocess.DEVNULL,
                log=folder / "log",
                start_new_session=True,
            )

    def ask(self, path):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=HANG_S)) as connection:
            connection.request("GET", path)
            return json.loads(connection.getresponse().read())


@pytest.fixture
def serve(tmp_path):
    servers = []

    def start(application, options):
        servers.append(Server(tmp_path, application, options.split()))
        return servers[-1]

    yield start
    for server in servers:
        server.end()
        print(server.log.read_text())
    wait_until(lambda: not keepers(tmp_path))


@pytest.fixture(params=["connect", "shared"])
def opening(request, tmp_path):
    """The application's code for opening the store, and a function that opens the same store in the test."""
    if request.param == "shared":
        yield SHARED.format(tmp_path / "data"), lambda: tenure.open(tmp_path / "data", shared=True)
    else:
        with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as member:
            address = member.engine.redis_address
            yield f"tenure.connect({address!r}, timeout={HANG_S})", lambda: tenure.connect(address)


@pytest.mark.parametrize("options", ["--master --processes 3", "--processes 3", "--master --processes 2 --threads 2"])
def test_forked_workers_get_correct_replies_and_the_master_starts_no_threads(serve, opening, options):
    line, open_store = opening
    server = serve(APPLICATION.format(opening=line, ending=""), options)
    paths = [f"/{number}" for number in range(30)]
    with ThreadPoolExecutor(6) as pool:
        answers = list(pool.map(server.ask, paths))
    assert [one["reads"] for one in answers] == [[path] for path in paths]
    assert sorted(one["visit"] for one in answers) == list(range(1, 31))
    assert [one["threads"] for one in answers] == [[]] * 30
    with open_store() as store:
        wait_until(lambda: store.get("tenure:limit:3600000:k") == b"31")
        store.json["app/n"] = 2
        wait_until(lambda: server.ask("/")["n"] == 2)
        assert b"ran/0" not in wait_until(lambda: list(store.keys("ran/")))
    if "--master" in options:
        assert len(list(Path(f"/proc/{server.pid}/task").iterdir())) == 1


HOOK = "uwsgi.post_fork_hook = lambda: open('hook', 'w').close()"


def test_schedules_start_without_a_request_and_existing_post_fork_hook_runs(serve, tmp_path):
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as member:
        line = f"tenure.connect({member.engine.redis_address!r}); {HOOK}"
        serve(APPLICATION.format(opening=line, ending=""), "--master")
        wait_until(lambda: "ran/1" in member)
    assert (tmp_path / "hook").exists()


@pytest.mark.parametrize("options", ["--master", ""])
def test_first_call_starts_schedules_if_post_fork_hook_was_replaced(serve, opening, options):
    line, open_store = opening
    serve(APPLICATION.format(opening=line, ending=HOOK), options).ask("/")
    with open_store() as store:
        wait_until(lambda: "ran/1" in store)


def test_schedule_stopped_in_master_does_not_start_in_workers(serve, tmp_path):
    ending = """job.stop()
def application(environ, start_response):
    start_response("200 OK", [])
    return [json.dumps([one.name for one in threading.enumerate() if "schedule" in one.name]).encode()]
"""
    application = APPLICATION.partition("{ending}")[0].format(opening=SHARED.format(tmp_path / "data")) + ending
    assert serve(application, "--master").ask("/") == []


def test_shared_store_survives_worker_kill_keeper_kill_and_reload(serve, tmp_path):
    server = serve(APPLICATION.format(opening=SHARED.format(tmp_path / "data"), ending=""), "--master")
    os.kill(worker := server.ask("/")["pid"], signal.SIGKILL)
    wait_until(lambda: not Path(f"/proc/{worker}").exists())
    assert server.ask("/")["visit"] == 2
    (keeper,) = keepers(tmp_path)
    os.kill(keeper, signal.SIGKILL)
    answer = server.ask("/")
    assert answer["visit"] == 3
    server.send_signal(signal.SIGHUP)
    wait_until(lambda: not Path(f"/proc/{answer['pid']}").exists())
    assert server.ask("/")["visit"] == 4
    assert server.stop(signal.SIGINT) == 0
    wait_until(lambda: not keepers(tmp_path))


def test_the_master_itself_replaces_a_killed_keeper(serve, tmp_path):
    ending = "os.kill(store.holder_pid, 9); store.increment('visits'); threads += threading.enumerate()[1:]"
    server = serve(APPLICATION.format(opening=SHARED.format(tmp_path / "data"), ending=ending), "--master")
    answer = server.ask("/")
    assert (answer["visit"], answer["threads"]) == (2, [])


def test_the_keepers_log_reaches_a_worker(serve, tmp_path):
    ending = "import logging; logging.basicConfig(level=logging.INFO, format='%(process)d: %(message)s')"
    server = serve(APPLICATION.format(opening=SHARED.format(tmp_path / "data"), ending=ending), "--master")
    worker = server.ask("/")["pid"]
    wait_until(lambda: f"{worker}: member 1 is leader" in server.log.read_text())


def test_opening_an_unshared_store_in_the_master_warns(serve):
    server = serve("import sys, tenure; tenure.open('data').close(); sys.exit()", "--master")
    server.wait(HANG_S)
    assert "its threads can make a new worker hang" in server.log.read_text()
