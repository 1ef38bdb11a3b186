"""gunicorn's reload starts new workers while the old ones finish their requests."""

import contextlib
import http.client
import signal
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import keepers

APPLICATION = """
import pathlib, time
import tenure

limit = int(pathlib.Path("limit").read_text())
store = tenure.open("data", shared=True, config=tenure.Config(call_timeout_s=60, max_unit_bytes=limit))

def app(environment, respond):
    path, answer = environment["PATH_INFO"], limit
    if path == "/slow":
        pathlib.Path("begun").touch()
        while not pathlib.Path("may-end").exists():
            time.sleep(0.02)
    if path in ("/slow", "/count"):
        answer = store.increment("n")
    if path == "/large":
        try:
            store["large"] = bytes(2000)
        except tenure.errors.TooLarge:
            answer = 0
        except tenure.errors.OutcomeUnknown as error:  # it was sent to the former holder first
            assert isinstance(error.__cause__, tenure.errors.TooLarge)
            answer = 0
    respond("200 OK", [])
    return [b"%d" % answer]
"""


@pytest.mark.long
def test_a_reload_with_a_changed_setting_loses_no_request(tmp_path):
    pytest.importorskip("gunicorn")
    (tmp_path / "shop.py").write_text(APPLICATION)
    (tmp_path / "limit").write_text("5000")
    counts, over = [], threading.Event()

    def ask(path):
        with contextlib.closing(http.client.HTTPConnection(*listener.getsockname(), timeout=HANG_S)) as connection:
            connection.request("GET", path)
            return int(connection.getresponse().read())

    def count():
        while not over.wait(0.005):
            counts.append(ask("/count"))

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        options = [f"--bind=fd://{listener.fileno()}", "--workers=2", "--timeout=120", "--graceful-timeout=120"]
        command = [sys.executable, "-m", "gunicorn", "shop:app", *options]
        with Process(
            command, log=tmp_path / "log", cwd=tmp_path, pass_fds=[listener.fileno()], start_new_session=True
        ) as gunicorn:
            try:
                slow = pool.submit(ask, "/slow")
                wait_until((tmp_path / "begun").exists)
                running = [pool.submit(count) for _ in range(2)]
                wait_until(lambda: len(counts) > 10)
                (tmp_path / "limit").write_text("1000")
                gunicorn.send_signal(signal.SIGHUP)
                wait_until(lambda: ask("/limit") == 1000)
                assert ask("/large") != 0
                (tmp_path / "may-end").touch()
                counts.append(slow.result())
                wait_until(lambda: ask("/large") == 0)
                over.set()
                for one in running:
                    one.result()
            finally:
                over.set()
                (tmp_path / "may-end").touch()
            assert gunicorn.stop() == 0
    assert sorted(counts) == list(range(1, len(counts) + 1))
    wait_until(lambda: not keepers(tmp_path))
