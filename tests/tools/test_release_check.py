"""The release check reports what ran, what was skipped and why, and never reports a failure as a success."""

import sys

import pytest
from tests.faults.previous import releases
from tests.release_check import __main__ as command
from tests.release_check import running, stock
from tests.release_check.parts import PROGRAM, Step, parts
from tests.release_check.programs import REDIS_8, Missing, locate
from tests.release_check.results import FAILED, PASSED, SKIPPED, result_of

TESTS = """
import os, pytest

def test_right(): pass

@pytest.mark.parametrize("number", range(2))
def test_skipped(number): pytest.skip("needs a browser")

@pytest.mark.xfail(reason="fields have no TTL yet")
def test_known(): assert False

def test_planted(): assert "WRONG" not in os.environ
"""


def on_tree(monkeypatch, tree):
    for module in (command, running):
        monkeypatch.setattr(module, "working_tree", lambda: tree)


@pytest.fixture
def known(tmp_path, monkeypatch):
    on_tree(monkeypatch, "first")
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    (tmp_path / "test_some.py").write_text(TESTS)
    tests = (sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-ra", str(tmp_path / "test_some.py"))
    return {
        "good": [Step("tests", tests, None)],
        "bad": [Step("tests", tests, None, variables={"WRONG": "1"})],
        "server": [Step("tests", (PROGRAM,), None, REDIS_8)],
    }


@pytest.fixture
def path(tmp_path, monkeypatch):
    """The only folder on PATH."""
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setenv("TENURE_PROGRAMS", str(tmp_path / "programs"))
    return tmp_path / "bin"


def script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def rows(capsys):
    """Parse the summary table into {part: cells}, starting at the result column."""
    lines = [line.split("|")[1:-1] for line in capsys.readouterr().out.splitlines() if line.startswith("| ")]
    return {cells[0].strip(): [cell.strip() for cell in cells[2:]] for cells in lines}


@pytest.mark.usefixtures("path")
def test_summary_table_shows_results_and_skip_reasons(tmp_path, known, capsys):
    assert command.check(tmp_path, known, ["good", "server"]) == 0
    found = rows(capsys)
    assert found["good"][:4] == ["passed", "2", "0", "2"]
    assert found["good"][-1] == "2 skipped: needs a browser; 1 with a known fault: fields have no TTL yet"
    assert found["bad"][0] == "not run"
    assert found["server"][0] == "skipped"
    assert "micromamba is not installed" in found["server"][-1]
    assert "2 passed" in (tmp_path / "good" / "tests.log").read_text()


def test_failure_does_not_stop_other_parts_and_persists_until_sources_change(tmp_path, known, capsys, monkeypatch):
    monkeypatch.setenv("PYTEST_ADDOPTS", "-k right")
    assert command.check(tmp_path, known, ["bad", "good"]) == 1
    found = rows(capsys)
    assert (found["bad"][:3], found["good"][0]) == (["FAILED", "1", "1"], "passed")
    assert "test_some.py::test_planted" in found["bad"][-1]
    assert command.check(tmp_path, known, []) == 1
    on_tree(monkeypatch, "second")
    assert command.check(tmp_path, known, []) == 0
    found = rows(capsys)
    assert (found["good"][0], found["good"][-1]) == ("other tree", "passed on first")


@pytest.mark.parametrize(
    ("status", "output", "outcome"),
    [
        (0, "== 3 passed in 1.00s ==\n4 passed in 61.00s (0:01:01)", PASSED),
        (66, "== 3 passed in 1.00s ==\n1 reported", FAILED),
        (0, "== 3 passed, 1 error in 1.00s ==", FAILED),
        (0, "nothing to do", FAILED),
        (0, "== 3 skipped in 1.00s ==", SKIPPED),
    ],
)
def test_a_step_passes_only_if_tests_passed_and_nothing_failed(status, output, outcome):
    assert result_of("tree", status, 1.0, output).outcome == outcome


def test_program_on_path_is_ignored_if_broken_or_wrong_version(tmp_path, path):
    server = script(path / "redis-server", "echo Redis server v=8.2.1")
    assert locate(REDIS_8) == server
    for text in ("echo Redis server v=7.0.15", "echo Redis server v=8.2.1; exit 127"):
        script(server, text)
        with pytest.raises(Missing):
            locate(REDIS_8)


def test_a_missing_program_is_installed_once_from_conda_forge(tmp_path, path):
    script(path / "micromamba", "echo no such package >&2; exit 1")
    with pytest.raises(Missing, match="no such package"):
        locate(REDIS_8)
    server = script(tmp_path / "programs" / "redis8" / "bin" / "redis-server", "exit 1")
    script(path / "micromamba", f"echo $@ >> {tmp_path}/calls; printf '#!/bin/sh\\necho Redis server v=8.0' > {server}")
    assert locate(REDIS_8) == locate(REDIS_8) == server
    (call,) = (tmp_path / "calls").read_text().splitlines()
    assert call.endswith("--override-channels --channel conda-forge redis-server=8")


def test_steps_cover_the_first_and_last_release_and_have_unique_result_files(tmp_path):
    assert [step.name.split()[-1] for step in parts()["mixed"]] == [releases()[0], releases()[-1]]
    files = [running.result_file(tmp_path, part, step) for part, steps in parts().items() for step in steps]
    assert len(set(files)) == len(files)


@pytest.mark.usefixtures("path", "known")
@pytest.mark.parametrize(("user", "reason"), [(1000, "only root"), (0, "apt install debootstrap")])
def test_debian_chroot_check_needs_root_and_debootstrap(tmp_path, monkeypatch, capsys, user, reason):
    monkeypatch.setattr("os.geteuid", lambda: user)
    assert command.check(tmp_path, parts(), ["stock"]) == 0
    outcome, *_, notes = rows(capsys)["stock"]
    assert outcome == "skipped"
    assert reason in notes


@pytest.mark.parametrize("mounted", ["", "/home"])
def test_removing_the_chroot_does_not_follow_mounts_or_symlinks(tmp_path, monkeypatch, mounted):
    root, outside = tmp_path / "a system", script(tmp_path / "outside" / "program", "")
    (root / "home").mkdir(parents=True)
    (root / "link").symlink_to(outside.parent)
    monkeypatch.setattr(stock, "MOUNTS", tmp_path / "mountinfo")
    stock.MOUNTS.write_text(rf"2 1 8:1 /home {tmp_path}/a\040system{mounted} rw - ext4 /dev/sda1 rw")
    with pytest.raises(SystemExit, match="is a mount point"):
        stock.remove(root)
    assert (root / "home").exists()
    stock.MOUNTS.write_text(f"2 1 8:1 / {tmp_path} rw - ext4 /dev/sda1 rw")
    stock.remove(root)
    assert (root.exists(), outside.exists()) == (False, True)
