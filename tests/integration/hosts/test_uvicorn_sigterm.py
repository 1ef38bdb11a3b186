"""Cleanup before uvicorn re-raises SIGTERM, in programs that open a store and then start uvicorn."""

import signal

import pytest
from tests.harness.ports import free_port
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.frameworks.instances import Processes

pytestmark = pytest.mark.uninstrumented

PROGRAM = f"""
import os, signal, sys, time, tenure
{LENGTHEN}
import tenure._services.schedules.runner
tenure._services.schedules.runner.SETTLING_S = 0
store = tenure.open("data")

@store.every(0.1, name="export", take_part=False)
def export(run):
    print("begun")
    run.stopping.wait()
    os.kill(os.getpid(), signal.SIGTERM if sys.argv[2] != "own" else 0)  # as systemd and the server's parent both do
    time.sleep(0.1)
    print("finished", store.increment("exports"))

kept = []

async def app(scope, receive, send):
    await receive()
    if sys.argv[2] == "wrapping":
        kept.append(signal.signal(signal.SIGTERM, lambda *given: kept[0](*given)))
        store.lock("job").acquire()  # without the GIL, only the main thread notices a second handler
    export.start()
    await send(dict(type="lifespan.startup.complete"))
    await receive()
    await send(dict(type="lifespan.shutdown.complete"))

if sys.argv[2] == "own":
    signal.signal(signal.SIGTERM, lambda *_: print("own handler"))
import uvicorn
uvicorn.run(app, port=int(sys.argv[1]))
print("the store is still open", store.increment("afterwards"))
"""


@pytest.mark.parametrize(
    ("handler", "status", "output"),
    [
        ("default", -signal.SIGTERM, ["begun", "finished 1"]),
        ("wrapping", -signal.SIGTERM, ["begun", "finished 1"]),
        ("own", 0, ["begun", "own handler", "the store is still open 1", "finished 1"]),
    ],
)
def test_sigterm_lets_the_job_finish_and_preserves_the_exit_status(tmp_path, handler, status, output):
    pytest.importorskip("uvicorn")
    (tmp_path / "shop.py").write_text(PROGRAM)
    with Processes(tmp_path) as processes:
        server = processes.start(f"python shop.py {free_port()} {handler} >output 2>errors", tmp_path, {})
        wait_until(lambda: "begun" in (tmp_path / "output").read_text(), ignoring=FileNotFoundError)
        server.terminate()
        assert server.wait(HANG_S) == status
    assert (tmp_path / "output").read_text().splitlines() == output
    assert (tmp_path / "errors").read_text().count("replaced uvicorn's SIGTERM handler") == (handler == "wrapping")
