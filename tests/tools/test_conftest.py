"""Runs small test files under the real `conftest.py` and pytest settings, in different environments."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.tree import ROOT

HTTP_REQUEST = """
import http.server, os, threading, urllib.request

def test_request():
    assert os.environ["http_proxy"]
    assert urllib.request.proxy_bypass("internal.example")
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with urllib.request.urlopen(f"http://127.0.0.1:{server.server_port}") as response:
            response.read()
"""
TEMPORARY_FILES = """
import os, tempfile

def test_folder():
    assert tempfile.gettempdir() == os.environ["TMPDIR"] == os.environ["EXPECTED"]
"""
WARNINGS = """
import threading, warnings, weakref

def test_deprecation(): warnings.warn("an outdated call", DeprecationWarning)
def test_ignored(): warnings.warn("This process (pid=1) is multi-threaded, use of fork()", DeprecationWarning)
def test_resource(): warnings.warn("unclosed", ResourceWarning)
def test_runtime(): warnings.warn("never awaited", RuntimeWarning)
def test_unraisable(): weakref.finalize(set(), lambda: 1 / 0)

def test_thread():
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()
"""


@pytest.fixture
def run(tmp_path):
    def run_pytest(source, *options, setup="pass", **variables):
        (tmp_path / "test_sample.py").write_text(source)
        command = [sys.executable, "-c", f"import pytest; {setup}; pytest.main()", "-c", ROOT / "pyproject.toml"]
        command += ["--rootdir=.", "--basetemp=temp", "-p", "tests.conftest", "--color=no", "-v"]
        command += [*options, "test_sample.py"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        environment |= {"PYTHONPATH": str(ROOT), "STRICT_TESTS": ""} | variables
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)

    return run_pytest


@pytest.mark.parametrize("exempt", ["internal.example", "*"])
def test_loopback_bypasses_the_proxy_and_existing_exemptions_are_kept(run, exempt):
    assert "1 passed" in run(HTTP_REQUEST, http_proxy=f"http://127.0.0.1:{free_port()}", no_proxy="", NO_PROXY=exempt)


def test_workers_inherit_neither_forced_colours_nor_the_users_store(run):
    source = "import os\ndef test_unset(): assert not {'FORCE_COLOR', 'TENURE_URL'} & set(os.environ)"
    assert "1 passed" in run(source, "-n", "1", FORCE_COLOR="1", TENURE_URL="data")


@pytest.mark.parametrize(
    ("prefix", "mode", "is_replaced"),
    [("", 0o755, False), ("a b", 0o755, True), ("long" * 20, 0o755, True), ("", 0o700, os.getuid() == 0)],
    ids=["suitable", "space", "long", "private"],
)
def test_tmpdir_is_replaced_only_if_it_is_unsuitable(run, prefix, mode, is_replaced):
    with tempfile.TemporaryDirectory(prefix=prefix, dir="/tmp") as folder:
        Path(folder).chmod(mode)
        output = run(TEMPORARY_FILES, TMPDIR=folder, EXPECTED="/tmp" if is_replaced else folder)
    assert "1 passed" in output
    assert (f"using /tmp, because {folder}" in output) == is_replaced


@pytest.mark.parametrize(("strict", "passing"), [("", ["deprecation", "ignored"]), ("1", ["ignored"])])
def test_deprecation_warnings_fail_only_in_strict_mode(run, strict, passing):
    output = run(WARNINGS, CI="true", STRICT_TESTS=strict)
    assert re.findall(r"::test_(\w+) PASSED", output) == passing
    assert "an outdated call" in output


def test_tests_run_without_the_private_hypothesis_module(run):
    setup = "import sys, hypothesis; sys.modules['hypothesis.internal.conjecture.providers'] = None"
    assert "1 passed" in run("def test_nothing(): pass", setup=setup)


def test_order_is_fixed_by_default_and_otherwise_depends_only_on_the_seed(run):
    source = "".join(f"def test_{number}(): pass\n" for number in range(20))
    outputs = [run(source, *options) for options in ([], ["--shuffle=0"], ["--shuffle=0", "-n1"], ["--shuffle=1"])]
    default, first, repeated, other = (
        list(dict.fromkeys(map(int, re.findall(r"::test_(\d+)", out)))) for out in outputs
    )
    assert default == sorted(first) == list(range(20))
    assert default != first == repeated != other
    assert "--shuffle=0" in outputs[1]
