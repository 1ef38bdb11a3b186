"""The `memory://` store. Its API is tested in `tests/integration/store`."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import HANG_S, collect_garbage

import tenure
from tenure._memory import state
from tenure.errors import Closed, Compacted, InvalidArgument

PROGRAM = """
import os, tenure
with tenure.open(shared=True) as first:
    first["a"] = b"1"
second = tenure.open("memory://")
assert second["a"] == b"1"
if os.fork() == 0:
    os._exit("a" in second)
assert os.wait()[1] == 0
"""
DJANGO = """
import django
from django.conf import settings
from django.core.management import call_command
settings.configure(INSTALLED_APPS=["tenure.django"], TENURE_URL="memory://")
django.setup()
call_command("check", "--deploy", "--tag", "tenure")
"""


@pytest.fixture
def store():
    with tenure.open("memory://") as store:
        yield store
        store.delete(*store.keys())


def python(*arguments, cwd):
    return subprocess.run([sys.executable, *arguments], cwd=cwd, capture_output=True, text=True, check=False)


def test_memory_store_is_per_process_and_warns_once_about_data_loss(tmp_path, monkeypatch):
    monkeypatch.setenv("TENURE_URL", "memory://")
    done = python("-c", PROGRAM, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("its data is lost") == 2  # the parent and the child
    assert list(tmp_path.iterdir()) == []


def test_cli_rejects_a_memory_url(tmp_path):
    done = python("-m", "tenure.cli", "set", "a", "1", "--url", "memory://", cwd=tmp_path)
    assert done.returncode == 2
    assert "memory:// store is private to its process, so commands cannot reach it" in done.stderr


def test_django_deploy_check_warns_about_a_memory_url(tmp_path):
    pytest.importorskip("django")
    done = python("-c", DJANGO, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "(tenure.W002) The store is memory://" in done.stderr


@pytest.mark.parametrize("value", ["memory://shop", "memory://?size=1", "memory:/", "memory:", "memory//"])
def test_mistyped_memory_url_creates_no_directory(tmp_path, monkeypatch, value):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TENURE_URL", value)
    with pytest.raises(InvalidArgument):
        tenure.open()
    assert list(tmp_path.iterdir()) == []


def test_memory_url_rejects_member_arguments():
    with pytest.raises(InvalidArgument, match="this argument configures a member"):
        tenure.open("memory://", cluster="shop")


def test_closing_releases_locks_and_leaves_other_stores_open(store):
    other = tenure.open("memory://")
    with other.lock("job", ttl=HANG_S):
        other.close()
        with store.lock("job", timeout=0), pytest.raises(Closed):
            other.get("a")


def test_keys_can_be_deleted_while_iterating(store):
    store.set_many({b"%03d" % number: b"" for number in range(100)})
    assert sum(store.delete(key) for key in store.keys()) == 100  # noqa: SIM118 - it is no dictionary


def test_a_watcher_sees_an_expiry_without_any_other_call(store):
    with store.watch("a") as changes:
        store.set("a", b"1", px=50)
        assert [changes.next(HANG_S).value for _ in range(2)] == [b"1", None]


def test_the_journal_is_bounded(store, monkeypatch):
    monkeypatch.setattr(state, "JOURNAL_BYTES", 1000)
    version = store.snapshot().version
    for _ in range(10):
        store["a"] = bytes(100)
    with pytest.raises(Compacted):
        store.watch(after=version).next(HANG_S)


def test_threads_lose_no_update(store):
    def add(transaction):
        transaction["run"] = transaction.get("run", b"") + b"!"

    def work(_):
        store.run(add)
        with store.lock("count", ttl=HANG_S):
            store["locked"] = store.get("locked", b"") + b"!"

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(100)))
    assert store.get_many(["run", "locked"]) == [b"!" * 100] * 2


def test_finalizer_can_call_len_on_a_store_being_collected():
    """The collector clears weak references before it runs finalisers."""
    counts = []

    class Owner:
        def __init__(self):
            self.store, self.cycle = tenure.open("memory://"), self

        def __del__(self):
            with self.store:
                counts.append(len(self.store))

    Owner()
    collect_garbage()
    assert len(counts) == 1
