"""Only a test that says that the machine was too slow is repeated. Each other fault is planted to appear just once."""

import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]

# The planted code runs in the first attempt only, so a repeat would pass.
FILE = """
import os, signal, subprocess, sys, time
from pathlib import Path
import pytest
from tests.faults.cluster import wait_until, wrong_with
from tests.harness.slowness import TooSlow, fast_enough, took_less
from tenure.sim.history import Operation

def judge_read(found):
    history = [Operation("a", "set", "k", "old", None, 1, 2, "ok"), Operation("a", "set", "k", "new", None, 3, 4, "ok"),
               Operation("b", "get", "k", None, found, 5, 6, "ok")]
    assert wrong_with(history) is None, "the checker found: " + wrong_with(history)

def overflow():
    source = "int main(int count, char **words) {{ return 2147483647 + count; }}"
    compiler = ["gcc", "-fsanitize=undefined", "-fno-sanitize-recover", "-x", "c", "-", "-o", "overflow"]
    subprocess.run(compiler, input=source, text=True, check=True)
    subprocess.run(["./overflow"], check=True)

@pytest.fixture
def afterwards():
    checks = []
    yield checks
    for check in checks:
        check()

def test_planted(afterwards):
    with open("attempts", "a") as attempts:
        first = attempts.tell() == 0
        attempts.write("x")
    if first or {always}:
{planted}

def test_later():
    Path("later").touch()
"""

WRONG = {
    "a stale read": ('judge_read("old")', "the checker found"),
    "a lost write": ("judge_read(None)", "the checker found"),
    "a crash of a member": ('subprocess.run(["sh", "-c", "kill -KILL $$"], check=True)', "SIGKILL"),
    "a sanitizer's report": ("overflow()", "runtime error: signed integer overflow"),
    "a hang": ("time.sleep(60)", "Timeout"),
    "a wait in vain": ('wait_until("there is a leader", lambda: False, 0.05)', "not within"),
    "a stale read on a slow machine": ('took_less(2, 1)\njudge_read("old")', "the checker found"),
    "a stale read that TooSlow replaced": ('try: judge_read("old")\nfinally: raise TooSlow()', "the checker found"),
}


def run(folder, planted, *options, always=False):
    """Returns the exit status, the output and the number of attempts."""
    (folder / "pytest.ini").write_text("[pytest]\n")
    (folder / "test_planted.py").write_text(FILE.format(planted=textwrap.indent(planted, " " * 8), always=always))
    ran = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.harness.turns", "-p", "xdist", "-p", "timeout", "--disable-plugin-autoload",
         "-p", "no:cacheprovider", *options],
        cwd=folder, env={**os.environ, "PYTHONPATH": f"{TESTS}:{TESTS.parent}"},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    return ran.returncode, ran.stdout + ran.stderr, len((folder / "attempts").read_text())


@pytest.mark.parametrize("fault", WRONG)
def test_a_wrong_result_is_never_tried_again(tmp_path, fault):
    planted, message = WRONG[fault]
    status, output, attempts = run(tmp_path, planted, "-n", "1", "--timeout", "1" if fault == "a hang" else "50")
    assert (status, attempts) == (1, 1), output
    assert re.search(f"^E .*{message}|^<stdin>.*{message}", output, re.MULTILINE), output


def test_a_crash_of_the_worker_is_never_tried_again(tmp_path):
    status, output, attempts = run(tmp_path, "os.kill(os.getpid(), signal.SIGKILL)", "-n", "1")
    assert (status, attempts) == (1, 1), output
    assert "crashed while running 'test_planted.py::test_planted'" in output
    assert (tmp_path / "later").exists()


@pytest.mark.parametrize("workers", ["0", "1"])
@pytest.mark.parametrize("planted", ['fast_enough(False, "few writes")', 'raise TooSlow("few writes")'])
def test_a_test_for_which_the_machine_was_too_slow_is_repeated_and_listed(tmp_path, planted, workers):
    status, output, attempts = run(tmp_path, f'judge_read("new")\n{planted}', "-n", workers)
    assert (status, attempts) == (0, 2), output
    assert re.search("2 passed, .*1 repeated", output)
    assert "TooSlow: few writes" in output


def test_too_slow_twice_is_a_failure(tmp_path):
    status, output, attempts = run(tmp_path, "took_less(2, 1)", "-n", "1", always=True)
    assert (status, attempts) == (1, 2), output
    assert "it took 2 s, and the limit is 1 s" in output


def test_a_repeat_does_not_make_up_for_a_fixture_that_found_a_wrong_result(tmp_path):
    status, output, _ = run(tmp_path, 'took_less(2, 1)\nafterwards.append(lambda: judge_read("old"))', "-n", "1")
    assert status == 1, output
    assert "1 error" in output
