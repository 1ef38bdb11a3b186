"""A supervisor runs exactly the schedules that its workers do not, and its SIGTERM interrupts no job."""

import json
import os
import signal
import socket
from collections import defaultdict
from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.product_timeouts import ENDLESS_S, LENGTHEN
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.frameworks.instances import Processes

from tenure._process import supervision

pytestmark = pytest.mark.uninstrumented

BEGINNING = f"""
import asyncio, os, sys, time, tenure
from pathlib import Path
{LENGTHEN}
pkgutil.resolve_name("tenure._process.supervision").STARTUP_WAIT_S = float(os.environ.get("SILENCE_S", {ENDLESS_S}))
store = tenure.open("data", shared=True)
is_parent = os.environ.setdefault("PARENT", str(os.getpid())) == str(os.getpid())
starting = []

def declare(name, **options):
    @store.every(0.1, name=name, **options)
    def note():
        with open("diary", "a") as file:
            print(name, "parent" if is_parent else "worker", file=file)
    return note

async def app(scope, receive, send):
    await receive()
    for step in starting:
        step()
    await send(dict(type="lifespan.startup.complete"))
    await receive()
    while Path("linger").exists():
        await asyncio.sleep(0.01)
    await send(dict(type="lifespan.shutdown.complete"))
"""
# Even on a slow machine, the parent must not run jobs before starting its server.
SCHEDULES = """
if is_parent:
    pkgutil.resolve_name("tenure._services.schedules.runner").is_main_process = lambda: not Path("worker").exists()
    pkgutil.resolve_name("tenure._services.schedules.runner").MAX_SLEEP_S = 0.1
else:
    Path("worker").touch()
if not Path("deleted").exists():
    declare("indented")
declare("unindented", take_part=is_parent)
"""
UVICORN = f"""
import uvicorn
sys.path.append({str(Path(__file__).with_name("programs"))!r})
import uvicorn_server  # it avoids a race of reloads
if __name__ == "__main__":
    uvicorn.run("shop:app", port=int(sys.argv[1]), workers=2, timeout_worker_healthcheck=60)
"""
FLASK = """
import flask
flask.Flask("shop").run(port=int(sys.argv[1]), use_reloader=True, exclude_patterns=["*"])
"""


@pytest.fixture
def start(tmp_path):
    def start(program, command="python shop.py {}", **variables):
        pytest.importorskip("flask" if "flask" in program else "hypercorn" if "hypercorn" in command else "uvicorn")
        (tmp_path / "shop.py").write_text(BEGINNING + program)
        (tmp_path / "diary").touch()
        return processes.start(command.format(free_port()), tmp_path, variables)

    with Processes(tmp_path) as processes:
        yield start
        print(processes.logs())


def runners(folder, *names):
    """Wait for several runs of each schedule, and return which kinds of process ran them."""

    def runs():
        found = defaultdict(list)
        for name, kind in map(str.split, (folder / "diary").read_text().split("\n")[:-1]):
            found[name].append(kind)
        return found

    wait_until(lambda: all(len(runs()[name]) >= 5 for name in names), "runs are made")
    return {name: set(kinds) for name, kinds in runs().items()}


@pytest.mark.parametrize(
    ("ending", "command"),
    [
        pytest.param(FLASK, "python shop.py {}", id="flask"),
        pytest.param("", "hypercorn shop:app --reload -b 127.0.0.1:{}", id="hypercorn", marks=pytest.mark.release),
    ],
)
def test_reloader_runs_only_schedules_missing_from_the_worker(start, tmp_path, ending, command):
    start(SCHEDULES + ending, command)
    assert runners(tmp_path, "indented", "unindented") == {"indented": {"worker"}, "unindented": {"parent"}}


@pytest.mark.long
def test_uvicorn_parent_runs_parent_only_schedules_unless_deleted(start, tmp_path):
    stopped = "if __name__ != '__mp_main__':\n    starting.append(declare('stopped').stop)\n"
    parent = start(SCHEDULES + stopped + UVICORN)
    expected = {"indented": {"worker"}, "unindented": {"parent"}, "stopped": {"parent"}}
    assert runners(tmp_path, *expected) == expected
    (tmp_path / "deleted").touch()
    parent.send_signal(signal.SIGHUP)
    wait_until(lambda: parent.log.read_text().count("Finished server process") == 2)
    (tmp_path / "diary").write_text("")
    assert "parent" not in runners(tmp_path, "unindented").get("indented", ())


def test_parent_stops_waiting_for_a_slow_worker_but_does_not_run_its_schedules(start, tmp_path):
    program = """
if is_parent:
    pkgutil.resolve_name("tenure._services.schedules.runner").is_main_process = lambda: not Path("reported").exists()
    pkgutil.resolve_name("tenure._services.schedules.runner").MAX_SLEEP_S = 0.1
    declare("own")
declare("everywhere")
def hang():
    while not pkgutil.resolve_name("tenure._process.supervision").reporter()._sent[1]:
        time.sleep(0.01)
    Path("reported").touch()
    time.sleep(3600)
starting.append(hang)
"""
    start(program + UVICORN, SILENCE_S="0.5")
    assert "parent" not in runners(tmp_path, "own").get("everywhere", ())


LONG_JOB = """
@store.every(0.1, name="export", take_part=not is_parent)
def export(run):
    with store.lock("export", ttl=3600):
        Path("begun").touch()
        run.stopping.wait()
        Path("stopping").touch()
        while not Path("go").exists():
            time.sleep(0.01)
    Path("finished").touch()
"""


@pytest.mark.parametrize(
    "second_ctrl_c", [None, "before SIGTERM", pytest.param("after SIGTERM", marks=pytest.mark.release)]
)
def test_first_ctrl_c_lets_a_job_finish_and_a_second_aborts_it(start, tmp_path, second_ctrl_c):
    parent = start(LONG_JOB + UVICORN)
    wait_until((tmp_path / "begun").exists)
    wait_until(lambda: parent.log.read_text().count("startup complete") == 2)
    parent.freeze()  # so that its SIGTERM comes in the middle of the worker's exit
    os.killpg(parent.pid, signal.SIGINT)
    wait_until((tmp_path / "stopping").exists)
    if second_ctrl_c == "before SIGTERM":
        os.killpg(parent.pid, signal.SIGINT)
        wait_until(lambda: "KeyboardInterrupt" in parent.log.read_text())
    parent.resume()
    wait_until(lambda: "Waiting for child process" in parent.log.read_text())
    if second_ctrl_c == "after SIGTERM":
        wait_until(lambda: os.killpg(parent.pid, signal.SIGINT) or parent.poll() is not None)
    elif second_ctrl_c is None:
        (tmp_path / "go").touch()
    parent.wait(HANG_S / 2)  # shorter than the worker's job timeout
    assert (tmp_path / "finished").exists() == (second_ctrl_c is None)


@pytest.mark.parametrize("when", ["in the lifespan", "after the lifespan"])
def test_second_ctrl_c_stops_workers_after_sigterm_during_lifespan(start, tmp_path, when):
    (tmp_path / "linger").touch()
    parent = start(LONG_JOB + UVICORN)
    wait_until((tmp_path / "begun").exists)
    wait_until(lambda: parent.log.read_text().count("startup complete") == 2)
    os.killpg(parent.pid, signal.SIGINT)
    wait_until(lambda: parent.log.read_text().count("Waiting for application shutdown") == 2)
    wait_until(lambda: "Waiting for child process" in parent.log.read_text())
    if when == "after the lifespan":
        (tmp_path / "linger").unlink()
        wait_until((tmp_path / "stopping").exists)
    os.killpg(parent.pid, signal.SIGINT)
    (tmp_path / "linger").unlink(missing_ok=True)
    parent.wait(HANG_S / 2)  # shorter than the worker's job timeout


EXITING_WORKER = """
import signal, threading, uvicorn, uvicorn._subprocess
store.lock("export", ttl=3600).acquire()
exit_hooks = pkgutil.resolve_name("tenure._process.exit_hooks")
exit_hooks.closing.insert(0, Path("closed").touch)
starting.append(exit_hooks.watch_sigterm)
config = uvicorn.Config(app, port=0, limit_max_requests=0)
uvicorn._subprocess.subprocess_started(config, uvicorn.Server(config).run, None, None)
with threading._active_limbo_lock:  # as in `threading.enumerate`; no thread can end without it
    signal.raise_signal(signal.SIGTERM)
"""


@pytest.mark.parametrize(
    "rest",
    ["threading.Thread(target=time.sleep, args=[3600]).start()", "while True: (lambda: time.sleep(0.001))()"],
    ids=["waits", "stays busy"],
)
def test_sigterm_ends_an_exiting_worker_whose_main_thread_holds_a_lock(start, tmp_path, rest):
    assert start(EXITING_WORKER + rest).wait(HANG_S) == -signal.SIGTERM
    assert (tmp_path / "closed").exists()


@pytest.mark.parametrize("sender", ["its user", "its user, by a file", "another user"])
def test_supervisor_accepts_reports_only_from_the_same_user(monkeypatch, sender):
    monkeypatch.setattr(supervision, "IS_LINUX", "file" not in sender)
    monkeypatch.setattr(supervision, "KNOWN", supervision.KNOWN._replace(supervising=(__name__,)))
    monkeypatch.setattr(supervision, "STARTUP_WAIT_S", ENDLESS_S)
    monkeypatch.setattr(supervision, "EXIT_WAIT_S", ENDLESS_S)
    address = supervision.supervisor_address(os.getpid()) + "-test"
    monkeypatch.setattr(supervision, "supervisor_address", lambda _: address)
    parent = supervision.Supervisor()
    try:
        if sender == "another user":
            monkeypatch.setattr(os, "getuid", lambda: -1)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as worker:
            for report in (b"no report", json.dumps([1, True, ["export"]]).encode()):
                assert parent.is_awaiting_workers()
                worker.sendto(report, address)
        assert parent.is_claimed_by_worker("export") != parent.is_awaiting_workers() == (sender == "another user")
    finally:
        parent._socket.close()
