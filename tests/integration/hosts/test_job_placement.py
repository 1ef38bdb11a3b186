"""A server's main process leaves scheduled jobs to its workers, unless it has none."""

import json

import pytest
from tests.harness.ports import free_port
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.waiting import wait_until
from tests.integration.frameworks.instances import Processes, ask

pytestmark = pytest.mark.uninstrumented

APPLICATION = f"""
import json, os, tenure
{LENGTHEN}
import tenure._services.schedules.runner
tenure._services.schedules.runner.SETTLING_S = 0
store = tenure.open("data", shared=True)

def declare(name):
    @store.every(0.1, name=name)
    def note():
        with open(name, "a") as file:
            print(os.getpid(), file=file)

declare("early")

def wsgi(environ, respond):
    respond("200 OK", [])
    return [json.dumps([store.increment("visits"), store.engine.status().term > 0]).encode()]
"""
CELERY = """
import celery
app = celery.Celery(broker="memory://")
celery.signals.worker_ready.connect(lambda **_: declare("late"), weak=False)
"""


@pytest.fixture
def start(tmp_path):
    def start(program, command):
        (tmp_path / "shop.py").write_text(program)
        return processes.start(command, tmp_path, {"XDG_RUNTIME_DIR": str(tmp_path)})

    with Processes(tmp_path) as processes:
        yield start


def runners(diary):
    """Return the pids that ran the first few jobs."""
    wait_until(lambda: diary.exists() and diary.read_text().count("\n") >= 3, "runs are made")
    return set(map(int, diary.read_text().split("\n")[:-1]))


def test_jobs_run_in_workers_when_gevent_patches_before_preload(start, tmp_path):
    pytest.importorskip("gevent")
    pytest.importorskip("gunicorn")
    program, port = f"from gevent import monkey; monkey.patch_all()\n{APPLICATION}", free_port()
    main = start(program, f"gunicorn shop:wsgi -k gevent -w 2 --preload -b 127.0.0.1:{port}")
    assert main.pid not in runners(tmp_path / "early")
    assert json.loads(ask(port, "/")[1]) == [1, True]
    assert main.stop() == 0
    assert "Traceback" not in main.log.read_text()


def test_celery_parent_runs_only_schedules_missing_from_workers(start, tmp_path):
    pytest.importorskip("celery")
    main = start(APPLICATION + CELERY, "celery -A shop worker -c 1")
    assert main.pid not in runners(tmp_path / "early")
    assert runners(tmp_path / "late") == {main.pid}


def test_celery_main_process_runs_jobs_when_it_has_no_children(start, tmp_path):
    pytest.importorskip("celery")
    main = start(APPLICATION + CELERY, "celery -A shop worker --autoscale=2,0")
    assert runners(tmp_path / "early") == {main.pid}
