"""The shares of the long tests: together they are all of them, and the tree decides which one a run has."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness import lengthy
from tests.harness.tree import committed_tree, working_tree

TESTS = Path(__file__).parents[1]
CONFTEST = """
from tests.harness import lengthy
pytest_addoption = lambda parser: lengthy.add_option(parser)
pytest_configure = lambda config: config.pluginmanager.register(lengthy)
"""
FILE = """
import pytest

def test_short(): pass

@pytest.mark.long
@pytest.mark.parametrize("number", range(7))
def test_long(number): pass

@pytest.mark.alone
@pytest.mark.every_share
def test_always(): pass
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.delenv("TENURE_SHARE", raising=False)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n    alone\n    long\n    every_share\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests" / "test_some.py").write_text(FILE)
    return tmp_path


def run(project, *options, **variables):
    """The names of the tests that passed, and the output."""
    output = subprocess.check_output(
        [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "xdist", "-rp", *options],
        cwd=project,
        env={**os.environ, "PYTHONPATH": f"{TESTS}:{TESTS.parent}", **variables},
        text=True,
    )
    return re.findall(r"^PASSED \S+::(\S+)", output, re.MULTILINE), output


def test_the_shares_together_are_all_long_tests(project):
    shares = [run(project, "--long", "3", TENURE_SHARE=share)[0] for share in "123"]
    assert all("test_always" in share for share in shares)
    others = [name for share in shares for name in share if name != "test_always"]
    assert sorted(others) == [f"test_long[{number}]" for number in range(7)]
    assert sorted(run(project, "--long", "1", TENURE_SHARE="3")[0]) == ["test_always", *sorted(others)]
    assert run(project)[0] == run(project, "--short", "tests")[0] == ["test_short"]


def test_workers_run_the_share_that_is_printed(project):
    passed, output = run(project, "--long", "3", "-n", "1")
    share = int(committed_tree(project), 16) % 3 + 1
    assert f"share {share} of 3, chosen by the tree {committed_tree(project)[:12]}" in output
    assert passed == run(project, "--long", "3", TENURE_SHARE=str(share))[0]


def test_every_share_has_its_turn_as_the_sources_change(project):
    chosen = set()
    for number in range(100):
        (project / "tests" / "other.py").write_text(f"number = {number}")
        chosen.add(lengthy.choose_share(6, project)[0])
    assert chosen == {1, 2, 3, 4, 5, 6}


@pytest.mark.parametrize("share", ["0", "7", "-1", "first"])
def test_a_share_that_does_not_exist_is_refused(project, monkeypatch, share):
    monkeypatch.setenv("TENURE_SHARE", share)
    with pytest.raises(pytest.UsageError, match="from 1 to 6"):
        lengthy.choose_share(6, project)


def test_in_a_checkout_git_names_the_tree_and_changes_are_marked(project):
    def git(*arguments):
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *settings, *arguments], cwd=project, text=True).strip()

    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--message", "first")
    tree = git("rev-parse", "HEAD^{tree}")
    names = [working_tree(project)]
    for changed in ("pytest.ini", "untracked"):
        (project / changed).write_text("changed")
        names.append(working_tree(project))
    assert committed_tree(project) == tree
    assert names[0] == tree[:12]
    assert len(set(names)) == 3
