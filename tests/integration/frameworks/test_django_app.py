"""`tenure.django` in a real project, under various servers and commands."""

import json

import pytest
from tests.harness.ports import free_port
from tests.harness.waiting import wait_until
from tests.integration.frameworks.instances import ask

import tenure

pytest.importorskip("django")

pytestmark = pytest.mark.uninstrumented

FILES = {
    "settings.py": """
import os
from pathlib import Path

BASE_DIR = Path(__file__).parent
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF = "x", ["*"], "app.urls"
INSTALLED_APPS = ["app", "tenure.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": BASE_DIR / "db"}}
TENURE_URL = BASE_DIR / "data"
exec(os.environ.get("MORE_SETTINGS", ""))
""",
    "manage.py": "from django.core.management import execute_from_command_line as run; run()",
    "wsgi.py": "from django.core.wsgi import get_wsgi_application as get; application = get()",
    "asgi.py": "import django; django.setup(); from django.core.asgi import get_asgi_application as get; app = get()",
    "tasks.py": "from celery import Celery; app = Celery(broker='memory://')",
    "app/__init__.py": "",
    "app/urls.py": "urlpatterns = []",
    "app/schedules.py": """
from asgiref.sync import sync_to_async
from django.db import connection, connections
from tenure.django import store

left = {}

def query(kind):
    # The job keeps the connection alive, so only tenure can have closed it.
    if kind in left:
        store[kind] = b"closed" if left[kind].connection is None else b"open"
    connection.cursor().execute("select 1")
    left[kind] = connections["default"]

@store.every(0.1, name="blocking")
def blocking():
    query("blocking")

@store.every(0.1, name="awaited")
async def awaited():
    await sync_to_async(query)("awaited")
""",
}
LINGER = "import app.schedules, time; time.sleep(3)"  # outlasts the scheduler's two-second startup delay
RENDER = 'import django.test; django.test.Client().get("/")'
SERVE = """
import sys, app.schedules
from django.core.management import BaseCommand
from gunicorn.app.wsgiapp import run

class Command(BaseCommand):
    def add_arguments(self, parser):
        parser.add_argument("address")

    def handle(self, address, **options):
        sys.argv[1:] = ["wsgi", "--bind", address]
        run()
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    (tmp_path / "app").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    return tmp_path


def wait_for_runs(project):
    wait_until((project / "data" / "member.sock").exists)
    with tenure.open(project / "data", shared=True) as store:
        wait_until(lambda: "blocking" in store and "awaited" in store)
        assert store.get_many(["blocking", "awaited"]) == [b"closed", b"closed"]


@pytest.mark.parametrize(
    ("package", "command"),
    [
        ("gunicorn", "gunicorn wsgi --bind 127.0.0.1:{}"),
        ("gunicorn", "gunicorn wsgi --preload --bind 127.0.0.1:{}"),
        ("uvicorn", "uvicorn asgi:app --port {}"),
        ("django", "python manage.py runserver {}"),
        ("celery", "celery --app tasks worker --concurrency 1"),
        ("django", "env TENURE_SCHEDULES=on python manage.py shell -c 'import signal; signal.pause()'"),
        ("django", "env TENURE_SCHEDULES=off python manage.py run_schedules"),
    ],
)
def test_a_server_starts_the_member_and_its_schedules_without_a_request(project, processes, package, command):
    pytest.importorskip(package)
    processes.start(command.format(free_port()), project, {})
    wait_for_runs(project)


def test_management_command_that_starts_a_server_runs_jobs_in_its_workers(project, processes):
    pytest.importorskip("gunicorn")
    (commands := project / "app" / "management" / "commands").mkdir(parents=True)
    (commands / "serve.py").write_text(SERVE)
    processes.start(f"python manage.py serve 127.0.0.1:{(port := free_port())}", project, {})
    wait_until(lambda: ask(port, "/"), ignoring=ConnectionError)
    wait_for_runs(project)


def test_unrecognized_server_runs_jobs_after_its_first_request(project, processes):
    program = "import django; django.setup(); import app.schedules, signal, django.test as t; t.Client().get('/')"
    processes.start(f'python -c "{program}; signal.pause()"', project, {})
    wait_for_runs(project)


@pytest.mark.parametrize(
    "command",
    [f"python manage.py shell -c '{RENDER}; {LINGER}'", f"python -c 'import django; django.setup(); {LINGER}'"],
)
def test_management_command_or_script_runs_no_scheduled_jobs(project, processes, command):
    processes.run(command, project, {})
    with tenure.open(project / "data") as store:
        assert list(store.keys()) == []


CHECK = """
import json, django
django.setup()
from django.core import checks
from django.test import override_settings
from django.views.debug import SafeExceptionReporterFilter

SESSIONS = "django.contrib.sessions.backends.cache"

def ids(deploy=False, **settings):
    with override_settings(**settings):
        return [one.id for one in checks.run_checks(tags=["tenure"], include_deployment_checks=deploy)]

def caches(**options):
    return {name: {"BACKEND": "tenure.django.cache.TenureCache", "OPTIONS": one} for name, one in options.items()}

print(json.dumps({
    "": ids(deploy=True) + ids(TENURE_URL="/data", CACHES=caches(default={"max_age": 1}, other={"database": 2})),
    "E001": ids(TENURE_URL=None) + ids(TENURE_URL="mysql://db"),
    "E002": ids(TENURE_OPTIONS={"adnim": 1}),
    "E003": ids(CACHES=caches(default={"database": 0}, a={"maxage": 1}, b={"max_age": -1})),
    "W001": ids(TENURE_URL="data"),
    "W002": ids(deploy=True, TENURE_URL="/data"),
    "W003": ids(CACHES=caches(default={}, other={"database": 1})),
    "W004": ids(CACHES=caches(default={"max_age": 1, "evictable": False}), SESSION_ENGINE=SESSIONS),
    "W007": ids(CACHES=caches(default={"fail_open": True, "evictable": False}), SESSION_ENGINE=SESSIONS),
    "W008": ids(CACHES={"default": caches(default={"database": 2})["default"] | {"VERSION": "v2"}})
    + ids(CACHES={"default": caches(default={"database": 2, "evictable": True})["default"] | {"VERSION": "v2"}}),
    "I001": ids(CACHES=caches(default={}), SESSION_ENGINE=SESSIONS),
    "shown": repr(SafeExceptionReporterFilter().get_safe_settings()["TENURE_URL"]),
}))
"""


def test_system_checks_mask_passwords_and_do_not_open_the_store(project, processes):
    (project / "check.py").write_text(CHECK)
    before = set(project.iterdir())
    found = json.loads(processes.run("python -B check.py", project, {"MORE_SETTINGS": "TENURE_URL='tenure://:a@b:1'"}))
    assert found.pop("shown") == "'tenure://:***@b:1'"
    counts = {"": 0, "E001": 2, "E003": 3}
    assert found == {id: [f"tenure.{id}"] * counts.get(id, 1) for id in found}
    assert set(project.iterdir()) == before


def test_unrelated_management_command_does_not_open_the_store(project, processes):
    processes.run("python manage.py migrate", project, {})
    assert not (project / "data").exists()
