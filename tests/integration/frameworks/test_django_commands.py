"""Lazy opening of the store by management commands, scripts and test runners, and the system checks."""

import json
import shlex

import pytest
from tests.harness.ports import free_port
from tests.harness.waiting import wait_until
from tests.integration.frameworks.instances import ask, three_members

import tenure

pytest.importorskip("django")

pytestmark = pytest.mark.uninstrumented

FILES = {
    "settings.py": """
import os
from pathlib import Path

BASE_DIR = Path(__file__).parent
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF = "x", ["*"], "urls"
INSTALLED_APPS = ["tenure.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
CACHES = {"default": {"BACKEND": "tenure.django.cache.TenureCache"}}
TENURE_URL = BASE_DIR / os.environ.get("TENURE_URL", "data")
exec(os.environ.get("MORE_SETTINGS", ""))
""",
    "manage.py": "from django.core.management import execute_from_command_line as run; run()",
    "urls.py": """
import dataclasses, tenure
from tenure.django import store

@dataclasses.dataclass
class Flags:
    banner: str = "default"

flags, lock, aio, changes = store.settings("flags/", Flags), store.lock("door"), store.aio, []
tenure.feed_of(flags).on_change(lambda before, after: changes.append(after.banner))
pool, role, presence = store.semaphore("pool", 2), store.elected("role"), store.ephemeral("workers/1", b"")
records, awaited_records = store.records("records/", Flags), aio.records("records/", Flags)

@store.every("03:00", name="nightly")
def nightly():
    pass

assert isinstance(store, tenure.Store) and isinstance(flags, Flags) and repr(store) and repr(flags) and dir(flags)
urlpatterns = []
""",
    "shop/schedules.py": "from urls import nightly",
    "shop/management/commands/consume.py": """
from django.core.management import BaseCommand

class Command(BaseCommand):
    def handle(self, **options):
        from urls import store
        print(repr(store))
""",
    "test_orders.py": """
import django
django.setup()
import unittest
from django.core.cache import cache
from tenure.testing import sandbox
from urls import flags, store

class Orders(unittest.TestCase):
    def test_none(self):
        store.delete("orders")
        sandbox().override(flags, banner="test")
        assert flags.banner == "test"
        cache.clear()
        assert "sandbox" in repr(store)

if __name__ == "__main__":
    unittest.main()
""",
}


@pytest.fixture
def project(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    return tmp_path


def shell(program):
    return f"python manage.py shell --command {shlex.quote(program)}"


@pytest.mark.parametrize(
    ("command", "schedules"), [("check", ""), ("migrate", "on"), ("--help", "on"), ("shell -c 'import urls'", "on")]
)
def test_declaring_settings_locks_and_jobs_does_not_open_the_store(command, schedules, project, processes):
    variables = three_members(project / "data")[0] | {"TENURE_SCHEDULES": schedules}
    processes.run(f"python manage.py {command}", project, variables)
    assert not (project / "data").exists()


USES = """
import asyncio, pickle, time
from urls import *
assert flags.banner == "stored" and tenure.feed_of(flags).is_current
assert nightly.last_run() is None and asyncio.run(aio.get("orders")) == b"42"
store.json["flags/banner"] = "new"
while not changes:
    time.sleep(0.01)
assert changes == ["new"] and store.engine.status() and store.holder_pid
with pickle.loads(pickle.dumps(store)) as copy:
    assert copy["orders"] == b"42"
lock.acquire()
store.close()
tenure._services.locks.acquisitions.GRACE_S = 60  # for the answer of a member that is only starting
with tenure.open("data", shared=True) as again, again.lock("door", timeout=0):
    pass
"""


def test_lazily_declared_objects_work_once_the_store_opens(project, processes):
    with tenure.open(project / "data") as store:
        store["orders"], store.json["flags/banner"] = b"42", "stored"
    processes.run(shell(USES), project, {})


FIRST_USES = """
import pydantic
from urls import Flags, store

class Model(pydantic.BaseModel):
    banner: str = ""

flags = store.settings("flags/", {model}, timeout=60)
stored = {model}(banner="stored")
assert {check}
"""


@pytest.mark.parametrize(
    ("model", "check"),
    [("Flags", "'stored' in f'{flags}'"), ("Flags", "stored == flags"), ("Model", "stored == flags")],
)
def test_printing_and_comparing_use_the_stored_settings(model, check, project, processes):
    with tenure.open(project / "data") as store:
        store.json["flags/banner"] = "stored"
    processes.run(shell(FIRST_USES.format(model=model, check=check)), project, {})


EACH_FIRST_USE = """
import asyncio
from django.core.cache import cache
from urls import *
for use in ("store.get('a')", "flags.banner", "lock.acquire()", "cache.get('a')", "asyncio.run(aio.get('a'))",
            "store.limit('a', 100, per=1)", "store.engine", "nightly.run_now()"):
    try:
        eval(use, globals() | locals())
    except tenure.errors.InvalidArgument as error:
        assert "If this command started an empty member" in str(error), error
    else:
        raise AssertionError(use)
"""


@pytest.mark.long
def test_command_starts_a_cluster_member_only_if_its_data_exists(project, processes):
    variables = three_members("data")[0]
    processes.run(shell(EACH_FIRST_USE), project, variables)
    assert not (project / "data").exists()
    processes.run("python -c 'import tenure; tenure.open().close()'", project, variables)  # as the server would
    program = "from urls import store; print('voters', store.engine.configuration().voters)"
    elsewhere = f"cd / && {shell(program).replace('manage.py', str(project / 'manage.py'))}"
    assert "voters (1, 2, 3)" in processes.run(elsewhere, project, variables)


def test_a_command_that_serves_a_request_starts_its_member(project, processes):
    port = free_port()
    program = "import urls, django.core.wsgi as w, wsgiref.simple_server as s; "
    program += f"s.make_server('127.0.0.1', {port}, w.get_wsgi_application()).serve_forever()"
    processes.start(shell(program), project, three_members("data")[0])
    wait_until(lambda: ask(port, "/")[0] == 404, ignoring=ConnectionError)
    assert (project / "data" / "identity").exists()


@pytest.mark.long
def test_custom_command_starts_its_member_eagerly_if_its_data_exists(project, processes):
    variables = three_members("data")[0]
    assert "member 1 will not start until this command serves" in processes.run(
        "python manage.py consume", project, variables
    )
    assert not (project / "data").exists()
    processes.run("python -c 'import tenure; tenure.open().close()'", project, variables)
    assert "first use" not in processes.run("python manage.py consume", project, variables)


SCRIPT = "import django; django.setup(); from django.core.management import call_command; call_command({!r})"


@pytest.mark.parametrize("command", ["manage.py run_schedules", f'-c "{SCRIPT.format("run_schedules")}"'])
def test_run_schedules_waits_for_the_server_to_initialize_the_member(command, project, processes):
    variables = three_members("data")[0]
    log = processes.start(f"python {command}", project, variables).log
    wait_until(lambda: "for the server to start its member" in log.read_text())
    assert not (project / "data").exists()
    processes.run("python -c 'import tenure; tenure.open(shared=True).close()'", project, variables)
    wait_until(lambda: "Running the schedules 'nightly'" in log.read_text())


@pytest.mark.parametrize("command", ["python -m unittest test_orders", "python test_orders.py"])
def test_unittest_runner_uses_the_sandbox(command, project, processes):
    assert "Ran 1 test" in processes.run(command, project, {})
    assert not (project / "data").exists()


LIVE_SERVER = """
import tenure.django, urllib.request
from django.test import LiveServerTestCase

class Pages(LiveServerTestCase):
    def test_page(self):
        self.assertRaises(urllib.error.HTTPError, urllib.request.urlopen, self.live_server_url)
        assert "sandbox" in repr(tenure.django.store)
"""


@pytest.mark.parametrize("models", ["", "from tenure.django import store"])
def test_live_server_uses_the_sandbox_when_run_from_a_script(models, project, processes):
    (project / "test_orders.py").write_text(LIVE_SERVER)
    (project / "urls.py").write_text("urlpatterns = []")
    (project / "shop" / "schedules.py").unlink()
    (project / "shop" / "models.py").write_text(models)
    variables = {"MORE_SETTINGS": "STATIC_URL, MEDIA_URL = '/static/', '/media/'"}
    assert "Ran 1 test" in processes.run(f'python -c "{SCRIPT.format("test")}"', project, variables)
    assert not (project / "data").exists()


def test_runner_aborts_if_the_real_store_was_already_used(project, processes):
    (project / "test_orders.py").write_text("")
    (project / "shop" / "models.py").write_text("from tenure.django import store; store.get('a')")
    variables = {"MORE_SETTINGS": "del ROOT_URLCONF"}  # importing `store` again would raise
    assert "tenure.E004" in processes.run(f'python -c "{SCRIPT.format("test")}"', project, variables, code=1)


CHECKS = """
import json, os
from django.core import checks
from django.core.cache import caches
from django.core.signals import request_started
from django.test import RequestFactory, override_settings
from django.views.debug import ExceptionReporter

request = RequestFactory().get("/", TENURE_URL="tenure://:sesame@a:1")
request_started.send(sender=RequestFactory, environ=request.META)
report = ExceptionReporter(request, ValueError, ValueError(), None)
assert "sesame" not in report.get_traceback_text() + report.get_traceback_html()

found = []
for settings in json.loads(os.environ["CASES"]):
    cache = {"BACKEND": "tenure.django.cache.TenureCache", "LOCATION": settings.pop("LOCATION", "")}
    with override_settings(CACHES={"default": cache}, **settings):
        found.append(" ".join(one.id.removeprefix("tenure.") for one in checks.run_checks(tags=["tenure"])))
        if cache["LOCATION"] == "cache:6379":
            try:
                caches["default"].get("a")
            except ValueError as error:
                found[-1] += f" {error}"[:26]
print(json.dumps(found))
"""
LOCAL = "127.0.0.1:7100"
MISTAKES = [
    ({"TENURE_OPTIONS": {"admin": LOCAL, "redis": "localhost:7101"}}, ""),
    ({"TENURE_URL": "tenure://a:1", "TENURE_OPTIONS": {"admin": LOCAL}}, "E001"),
    ({"TENURE_URL": "db:5432"}, "E001"),
    ({"TENURE_URL": "postgresql://127.0.0.1:1/shop", "TENURE_OPTIONS": {"poll_interval": 60}}, ""),
    ({"TENURE_URL": "postgresql://127.0.0.1:1/shop", "TENURE_OPTIONS": {"create": "no"}}, "E001"),
    ({"TENURE_OPTIONS": {"admin": "0.0.0.0:7100"}}, "E001"),
    ({"TENURE_OPTIONS": {"admin": LOCAL, "redis": LOCAL}}, "E001"),
    ({"TENURE_OPTIONS": {"admin": LOCAL, "admin_token": "short"}}, "E001"),
    ({"TENURE_OPTIONS": {"redis": "7100"}}, "E001"),
    ({"TENURE_OPTIONS": {"members": {"1": LOCAL}}}, "E001"),
    ({"TENURE_OPTIONS": {"config": {"reads": "everywhere"}}}, "E001"),
    ({"TENURE_OPTIONS": {"shared": False, "keeper": True}}, "E001"),
    ({"LOCATION": "redis://a:1/1"}, "E003"),
    ({"LOCATION": ["redis://a:1"]}, ""),
    ({"LOCATION": ["redis://a:1", "redis://b:1"]}, "E003"),
    ({"LOCATION": "cache:6379"}, "E003 directory: is an address "),
    ({"LOCATION": "unique-snowflake"}, "W001"),
    ({"TENURE_OPTIONS": {"cluster": "${NAME}"}}, "W005"),
    ({"TENURE_URL": "/dev/null/data"}, "W006"),
]


def test_checks_detect_invalid_settings_and_error_reports_hide_passwords(project, processes):
    before = set(project.iterdir())
    variables = {"CASES": json.dumps([settings for settings, _ in MISTAKES]), "PYTHONDONTWRITEBYTECODE": "1"}
    variables["MORE_SETTINGS"] = "CACHES['default']['LOCATION'] = 'tenure://:sesame@a:1'"
    said = processes.run(shell(CHECKS), project, variables)
    found = next(json.loads(line) for line in said.splitlines() if line.startswith("["))
    assert found == [ids for _, ids in MISTAKES]
    assert set(project.iterdir()) == before
