"""The test harness itself: fault injection, proxies, scheduling and timeout diagnostics."""

import gc
import os
import socket
import subprocess
import sys
import threading
import time
import weakref
from types import SimpleNamespace

import pytest
from tests.harness import scheduling
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.processes import Process
from tests.harness.proxy import Direction, Proxy
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, collect_garbage, wait_until

CONFTEST = """
from tests.harness import disturbances
pytest_addoption = lambda parser: disturbances.add_option(parser)
pytest_configure = lambda config: config.pluginmanager.register(disturbances)
"""
FROZEN = """
import signal, sys
from tests.harness.processes import Process
from tests.harness.threads import threads_of
from tests.harness.waiting import wait_until

def test_it():
    continued = []
    signal.signal(signal.SIGCONT, lambda *_: continued.append(1))
    with Process([sys.executable, "-c", "input()"], stdin=-1) as child:
        child.freeze()
        wait_until(lambda: len(continued) > 2)
        assert [thread.state for thread in threads_of(child.pid)] == ["T"]
"""
STALLED = """
import os, time
from tests.harness.waiting import wait_until

def test_it(tmp_path):
    with open(tmp_path / "file", "w") as file:
        for _ in range(2):
            began = wait_until(lambda: (now := time.monotonic()) % 2 < 0.3 and now)
            os.fdatasync(file)
            assert time.monotonic() - began > 0.35
"""
OPTED_OUT = """
import pytest

@pytest.mark.undisturbed("it measures time")
def test_other(): assert False
"""


def run_pytest(folder, *options):
    """Run pytest with one xdist worker, unless `options` ask for more, and return its output."""
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "xdist", "-n", "1", *options]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))}
    ran = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return ran.stdout + ran.stderr


@pytest.mark.undisturbed("it disturbs a run of its own")
@pytest.mark.parametrize(("disturbance", "text"), [("freeze", FROZEN), ("disk", STALLED)], ids=["freeze", "disk"])
def test_disturb_option_affects_xdist_workers(tmp_path, disturbance, text):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = undisturbed\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_some.py").write_text(text + OPTED_OUT)
    assert "1 passed, 1 skipped" in run_pytest(tmp_path, f"--disturb={disturbance}")


CRASH = """
import os

def test_crash():
    with open("attempts", "a") as attempts:
        attempts.write("x")
    os.kill(os.getpid(), 9)

def test_later(): pass
"""


def test_worker_crash_fails_the_test_without_a_retry(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    (tmp_path / "test_some.py").write_text(CRASH)
    output = run_pytest(tmp_path, "-p", "tests.harness.scheduling")
    assert "crashed while running 'test_some.py::test_crash'" in output
    assert "1 failed, 1 passed" in output
    assert (tmp_path / "attempts").read_text() == "x"


NOTES_ITS_WORKER = """
import os

def test_it(worker_id):
    with open("workers", "a") as workers:
        workers.write(f"{os.path.basename(os.path.dirname(__file__))} {worker_id}\\n")
"""
AWAITS_SIX_NOTES = """
from pathlib import Path
from tests.harness.waiting import wait_until

def test_it():
    wait_until(lambda: Path("workers").read_text().count("faults") == 6, ignoring=FileNotFoundError)
"""


def run_folders(root, **files_by_folder):
    """Run these test files on four workers. Returns the output, and the fault tests' workers."""
    (root / "pytest.ini").write_text("[pytest]\n")
    for folder, texts in files_by_folder.items():
        (root / "tests" / folder).mkdir(parents=True)
        for number, text in enumerate(texts):
            (root / "tests" / folder / f"test_{folder}_{number:02}.py").write_text(text)
    output = run_pytest(root, "-p", "tests.harness.scheduling", "-n", "4")
    notes = map(str.split, (root / "workers").read_text().splitlines())
    return output, [worker for folder, worker in notes if folder == "faults"]


def test_one_worker_runs_the_fault_tests_while_other_tests_are_left(tmp_path):
    output, workers = run_folders(tmp_path, early=[AWAITS_SIX_NOTES] * 20, faults=[NOTES_ITS_WORKER] * 6)
    assert "26 passed" in output
    assert len(set(workers)) == 1


def test_two_workers_share_the_fault_tests_once_nothing_else_is_left(tmp_path):
    output, workers = run_folders(tmp_path, faults=[NOTES_ITS_WORKER] * 12, other=[NOTES_ITS_WORKER])
    assert "13 passed" in output
    assert len(set(workers)) == scheduling.MAX_FAULT_WORKERS


def test_remaining_fault_tests_run_after_their_workers_crash(tmp_path):
    output, _ = run_folders(tmp_path, faults=[CRASH] * 3 + [NOTES_ITS_WORKER] * 8)
    assert "3 failed, 11 passed" in output


def test_wait_until_timeout_describes_members_and_processes(tmp_path):
    program = [sys.executable, "-c", "print('the last words')"]
    with LocalCluster(1), Process(program, log=tmp_path / "log") as process:
        process.wait()
        with pytest.raises(AssertionError, match="in vain: a miracle") as failure:
            wait_until(lambda: 1 / 0, "a miracle", ignoring=ZeroDivisionError, timeout_s=0.01)
    for part in ("ZeroDivisionError", "member 1: Status(", "ended with 0", "\nthe last words"):
        assert part in str(failure.value)


def test_collect_garbage_works_during_a_collection_in_another_thread(monkeypatch, request):
    request.addfinalizer(gc.enable)
    gc.disable()  # or this thread might run the slow finaliser itself
    is_inside, may_leave = threading.Event(), threading.Event()

    class Cycle:
        def __init__(self):
            self.itself = self

    def finalise_slowly():
        weakref.finalize(Cycle(), lambda: (is_inside.set(), may_leave.wait(HANG_S)))
        collect_garbage()

    def collect_then_let_leave(collect=gc.collect):
        found = collect()
        may_leave.set()
        return found

    garbage, other = Cycle(), threading.Thread(target=finalise_slowly)
    other.start()
    assert is_inside.wait(HANG_S)
    gone, garbage = weakref.ref(garbage), None
    monkeypatch.setattr(gc, "collect", collect_then_let_leave)
    collect_garbage()
    assert gone() is None
    other.join()


@pytest.fixture
def proxied():
    """Yield a proxy and both ends of a connection through it."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        Proxy(listener.getsockname()[1]) as proxy,
        socket.create_connection(("127.0.0.1", proxy.port), HANG_S) as client,
        listener.accept()[0] as server,
    ):
        yield proxy, client, server


def test_proxy_buffers_a_cut_direction_until_it_is_healed(proxied):
    proxy, client, server = proxied
    proxy.requests.recorded = bytearray()
    proxy.requests.cut()
    client.sendall(b"request")
    server.sendall(b"reply")
    assert client.recv(100) == b"reply"
    wait_until(lambda: proxy.requests.recorded == b"request")
    assert proxy.requests.forwarded_bytes == 0
    proxy.requests.heal()
    assert server.recv(100) == b"request"


def test_concurrent_member_starts_create_each_link_direction_once(monkeypatch):
    """A duplicate `Direction` would be unaffected by `cut`."""
    made = []

    def make_slowly():
        time.sleep(0.01)
        made.append(direction := Direction())
        return direction

    monkeypatch.setattr("tests.harness.network.Direction", make_slowly)
    with Network() as network, LocalCluster(3, network=network):
        assert set(made) == set(network.directions.values())
        assert len(made) == 6


def test_proxy_applies_latency_and_bandwidth_limits(proxied):
    proxy, client, server = proxied
    proxy.replies.delay_s, proxy.replies.bytes_per_s = 0.05, 1000
    began = time.monotonic()
    server.sendall(bytes(100))
    assert client.recv(1000) == bytes(100)
    assert time.monotonic() - began >= 0.15


def test_closing_a_proxy_closes_blocked_connections_and_stops_its_threads(proxied):
    proxy, client, server = proxied
    proxy.requests.cut()
    client.sendall(b"lost")
    proxy.close()
    assert server.recv(100) == b""
    assert "proxy" not in [thread.name for thread in threading.enumerate()]


def test_scheduler_starts_one_wheel_build_first_and_short_files_last():
    def item(path, *fixtures):
        return SimpleNamespace(path=path, nodeid=f"tests/{path}::test", fixturenames=fixtures)

    items = [item("unit/a"), item("b"), item("c"), item("c", "distributions"), item("d", "distributions"), item("e")]
    assert [one.path for one in scheduling.in_order(items)] == ["c", "c", "b", "e", "d", "unit/a"]
