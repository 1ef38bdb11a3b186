"""One Ctrl-C or one failed module stops a build, and the next build continues where it stopped."""

import contextlib
import os
import signal
import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.tools.small_project import BUILD, Project

pytestmark = pytest.mark.uninstrumented

MODULES = "abcdef"
# Runs setup.py with fake Cython and compiler steps. Each records its start, then waits or fails if a flag file exists.
WITH_STAND_INS = """
import runpy, time
from pathlib import Path
from setuptools.command.build_ext import build_ext
from setuptools.errors import CompileError
from Cython.Build import Dependencies

def work(stage, target):
    name = f"{stage}-{target.name[0]}"
    target.parent.mkdir(parents=True, exist_ok=True)
    target.touch()
    Path(f"{name}.begun").touch()
    while Path(f"{name}.wait").exists():
        time.sleep(0.01)
    if Path(f"{name}.fail").exists():
        raise CompileError(f"{name} is wrong")

Dependencies.cythonize_one = lambda source, target, *others: work("translate", Path(target))
build_ext.build_extension = lambda self, module: work("compile", Path(self.get_ext_fullpath(module.name)))
runpy.run_path("setup.py", run_name="__main__")
"""
COMMAND = (sys.executable, "-c", WITH_STAND_INS, *BUILD[2:])
each_stage = pytest.mark.parametrize("stage", ["translate", "compile"])


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    for name in MODULES:
        (project.folder.parent / f"{name}.pyx").write_text("x = 1\n")
    return project


@contextlib.contextmanager
def building(project, jobs=2):
    for note in project.root.glob("*.begun"):
        note.unlink()
    environment = project.environment(TENURE_JOBS=str(jobs), TENURE_ONLY=",".join(MODULES))
    options = {"stderr": subprocess.PIPE, "text": True, "process_group": 0}
    with subprocess.Popen(COMMAND, cwd=project.root, env=environment, **options) as build:
        try:
            yield build
        finally:
            if build.returncode is None:
                os.killpg(build.pid, signal.SIGKILL)


def begun(project, stage):
    return "".join(sorted(note.stem[-1] for note in project.root.glob(f"{stage}-*.begun")))


def order(project, stage, names, action):
    for name in names:
        (project.root / f"{stage}-{name}.{action}").touch()


def withdraw(project, action):
    for file in project.root.glob(f"*.{action}"):
        file.unlink()


def begun_by_the_next_build(project, stage):
    withdraw(project, "wait")
    withdraw(project, "fail")
    with building(project) as build:
        _, printed = build.communicate(timeout=HANG_S)
    assert build.returncode == 0, printed
    return begun(project, stage)


@each_stage
def test_build_starts_no_more_modules_after_a_failure(project, stage):
    order(project, stage, "bc", "wait")
    order(project, stage, "bc", "fail")
    with building(project) as build:
        wait_until(lambda: begun(project, stage) == "abc", "both workers are busy")
        withdraw(project, "wait")
        _, printed = build.communicate(timeout=HANG_S)
    assert (build.returncode, begun(project, stage)) == (1, "abc")
    assert printed.splitlines()[-1] == f"error: {stage}-b is wrong"
    assert begun_by_the_next_build(project, stage) == "bcdef"


@each_stage
@pytest.mark.parametrize(("jobs", "expected"), [(1, "ab"), (2, "abc")])
def test_one_ctrl_c_stops_the_build(project, stage, jobs, expected):
    order(project, stage, MODULES[1:], "wait")
    with building(project, jobs) as build:
        wait_until(lambda: begun(project, stage) == expected, "all workers are busy")
        os.killpg(build.pid, signal.SIGINT)
        if stage == "compile":  # simulate the compilers dying from the signal
            order(project, stage, expected, "fail")
            withdraw(project, "wait")
        _, printed = build.communicate(timeout=HANG_S)
    assert (build.returncode, begun(project, stage)) == (1, expected)
    assert printed.splitlines()[-1] == "interrupted"
    assert "Traceback" not in printed
    assert begun_by_the_next_build(project, stage) == "bcdef"
