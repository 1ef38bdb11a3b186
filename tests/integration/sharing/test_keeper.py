"""The keeper process runs the shared member just as a worker would, and its failures appear in the workers' logs.

Workers started without `SERVER` have pytest as their parent, so the keeper lingers for 30 s after the test.
"""

import os
import signal

import pytest
from tests.harness.ports import free_addresses
from tests.harness.waiting import wait_until
from tests.integration.sharing.keeper_servers import OPEN, SERVER
from tests.integration.sharing.workers import keepers

import tenure
from tenure.errors import DirectoryLocked

LOG = """
import logging
records = []
logging.root.addHandler(handler := logging.Handler())
handler.emit = lambda record: records.append(record.getMessage())"""
FAILED = "MemberFailed"


def fail_the_member(one, directory):
    directory.rename(moved := directory.with_name("moved"))
    wait_until(lambda: str(one.do("store.increment('ignored')")).startswith(FAILED))
    return moved


def test_reload_reopens_a_failed_member_while_another_process_stays_attached(worker, directory):
    old, staying = worker(SERVER), worker(SERVER)
    keeper = old.do(OPEN)
    assert staying.do(f"{OPEN}; store.increment('n')") == 1
    fail_the_member(old, directory).rename(directory)
    new = worker(SERVER)
    assert new.do(OPEN) == keeper
    assert new.do("store.increment('n')").startswith(FAILED)
    old.do("store.close()")
    wait_until(lambda: new.do("store.get('n')") == staying.do("store.get('n')") == b"1")


def test_a_failed_keeper_frees_its_ports_when_its_last_worker_closes(worker, directory):
    one, (peers, redis, admin) = worker(SERVER), free_addresses(range(3)).values()
    ports = {"cluster": "shop", "members": {1: peers}, "redis": redis, "admin": admin}
    one.do(f"store = tenure.open(directory, shared=True, keeper=True, **{ports})")
    fail_the_member(one, directory)
    one.do("store.close()")
    with tenure.open(directory, **ports) as store:
        assert store.increment("n") == 1


def test_exclusive_open_waits_for_an_exiting_keeper(worker, directory, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(
        "import time\nfrom tenure._shared.tenants import MemberTenant as T\nclose = T.close\n"
        "T.close = lambda *given, **named: time.sleep(0.5) or close(*given, **named)\n"
    )
    one = worker(SERVER)
    one.do(f"sys.path.insert(0, {str(tmp_path)!r}); {OPEN}; store['kept'] = b'1'; store.close()")
    with pytest.raises(DirectoryLocked):
        tenure.open(directory)
    one.stop(signal.SIGKILL)
    with tenure.open(directory) as store:
        assert store["kept"] == b"1"


def test_keeper_death_is_logged_by_its_parent_or_another_worker(worker):
    starter, other = worker(), worker()
    first = starter.do(f"{LOG}\n{OPEN}")
    os.kill(first, signal.SIGKILL)
    wait_until(lambda: f"process {first}, was killed by SIGKILL" in str(starter.do("records")))
    second = wait_until(lambda: (pid := starter.do("store.increment('n'); store.holder_pid")) != first and pid)
    other.do(f"{LOG}\n{OPEN}")
    starter.kill()
    os.kill(second, signal.SIGKILL)
    wait_until(lambda: f"process {second}, exited unexpectedly" in str(other.do("records")))


def test_keeper_survives_sigusr1_and_sigusr2(worker):
    one = worker(SERVER)
    keeper = one.do(OPEN)
    for number in (signal.SIGUSR1, signal.SIGUSR2):
        os.kill(keeper, number)
    assert one.do("store.increment('n'), store.holder_pid") == (1, keeper)


@pytest.mark.parametrize(
    "hook", ["logging.basicConfig()", "logging.getLogger('tenure').propagate = False"], ids=["root", "tenure"]
)
def test_keeper_logs_are_forwarded_even_if_sitecustomize_configures_logging(worker, directory, tmp_path, hook):
    (tmp_path / "sitecustomize.py").write_text(f"import logging\n{hook}\n")
    one = worker(SERVER)
    one.do(f"{LOG}\nsys.path.insert(0, {str(tmp_path)!r}); {OPEN}")
    fail_the_member(one, directory)
    wait_until(lambda: "directory_removed" in str(one.do("records")))


def test_keeper_starts_when_project_modules_shadow_the_standard_library(worker, directory, tmp_path):
    for name in ("queue", "select"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a module of the project')")
    one = worker(SERVER)
    assert [one.do(f"import queue; sys.path.insert(0, {str(tmp_path)!r}); {OPEN}")] == keepers(directory)
