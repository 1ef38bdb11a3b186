"""A running member's files are removed, for example by an operator, a deployment or a temp file cleaner."""

import shutil

import pytest
from tests.harness.live_directory import remove_live_directory
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN

import tenure
from tenure.engine import State
from tenure.errors import MemberFailed, OutcomeUnknown


def empty(directory):
    for path in directory.iterdir():
        path.unlink(missing_ok=True)  # the member renames its temporary files


def move(directory):
    directory.rename(directory.with_name("moved"))


def replace_by_a_copy(directory):
    move(directory)
    shutil.copytree(directory.with_name("moved"), directory, ignore=shutil.ignore_patterns("member.sock"))


@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("harm", [remove_live_directory, empty, move, replace_by_a_copy])
def test_writes_fail_after_the_directory_is_removed_or_moved(tmp_path, harm, shared):
    with tenure.open(tmp_path / "data", shared=shared, config=STABLE) as store:
        store["key"] = b"before"
        harm(tmp_path / "data")
        with pytest.raises((MemberFailed, OutcomeUnknown)):
            store.set("key", b"after", timeout=HANG_S)
        with pytest.raises(MemberFailed, match="directory was removed or moved") as raised:
            store.get("key")
        assert raised.value.cause == "directory_removed"


def test_idle_member_detects_directory_removal_and_stops_serving_reads(tmp_path, caplog):
    with tenure.open(tmp_path / "data", config=STABLE) as store:
        store["key"] = b"value"
        remove_live_directory(tmp_path / "data")
        wait_until(lambda: store.engine.state is State.FAILED)
        assert store.engine.status().failure == "directory_removed"
        with pytest.raises(MemberFailed):
            store.get("key", max_age=1000)
        wait_until(lambda: "directory was removed or moved" in caplog.text)


def test_moved_directory_contains_all_acknowledged_writes(tmp_path):
    with tenure.open(tmp_path / "data", config=STABLE) as store:
        store["key"] = b"value"
        move(tmp_path / "data")
        wait_until(lambda: store.engine.state is State.FAILED)
    with tenure.open(tmp_path / "moved") as store:
        assert store["key"] == b"value"


def test_removed_socket_is_recreated(holder, worker, directory):
    for _ in range(2):
        (directory / "member.sock").unlink()
        assert worker().do(OPEN) == holder.pid
    assert (directory / "member.sock").stat().st_mode & 0o777 == 0o600
