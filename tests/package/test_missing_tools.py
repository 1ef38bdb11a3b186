"""A missing tool is reported at once, with its package. After it is installed, the same command works."""

import os
import shutil
import subprocess
import sys
import venv

import pytest
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S
from tests.package.small_project import BUILD, Project

pytestmark = pytest.mark.uninstrumented

PIP = (sys.executable, "-m", "pip", "install", "--no-build-isolation", "--no-index", "--target", "installed", ".")
WITHOUT_INCLUDE_FOLDERS = '*) for word; do shift; case $word in -I*) ;; *) set -- "$@" "$word";; esac; done'


def test_a_missing_compiler_and_missing_headers_are_reported_before_translating(tmp_path):
    project = Project(tmp_path)
    shutil.copytree(ROOT / "src/tenure/_compat", tmp_path / "src/tenure/_compat")  # a wheel has stubs made from it
    for compiler, package in (("no-such-compiler", "g++"), (project.compiler(WITHOUT_INCLUDE_FOLDERS), "python3-dev")):
        for command in (BUILD, PIP):
            printed = project.build(command, CXX=compiler)
            assert f"apt install {package}" in printed
            assert "translating" not in printed
    project.build()
    assert project.numbers() == ["1", "1"]
    assert "apt install" not in project.build(CXX="no-such-compiler"), "nothing is left to compile"


@pytest.mark.parametrize("option", ["-nostdinc", "-nostdinc++"])
def test_missing_standard_headers_are_reported_before_translating(tmp_path, option):
    printed = Project(tmp_path).build(CXX=f"g++ {option}")
    assert "apt install g++" in printed
    assert "translating" not in printed


def make(folder, target, *, without_ensurepip=False):
    """What `make` prints. pip has no index here, so it gets no further than its first download."""
    for name in ("Makefile", "pyproject.toml", "setup.py"):
        shutil.copy(ROOT / name, folder)
    environment = {"PATH": os.environ["PATH"], "PIP_NO_INDEX": "1", "PIP_CONFIG_FILE": os.devnull}
    if without_ensurepip:
        (folder / "sitecustomize.py").write_text("import sys; sys.modules['ensurepip'] = None")
        environment["PYTHONPATH"] = str(folder)
    command = ["make", target, f"PYTHON={sys.executable}", "VENV=.venv"]
    options = {"capture_output": True, "text": True, "timeout": 4 * HANG_S}
    return subprocess.run(command, cwd=folder, env=environment, check=False, **options).stderr


@pytest.mark.parametrize("target", ["demo", "test", "docs", "dist"])
def test_a_missing_venv_module_is_reported_before_an_environment_is_begun(tmp_path, target):
    assert "apt install python3-venv" in make(tmp_path, target, without_ensurepip=True)
    assert list(tmp_path.rglob("pyvenv.cfg")) == []


def test_an_environment_without_pip_is_completed(tmp_path):
    """`uv venv` makes such a one, and so does Debian's `venv` before it fails."""
    venv.create(tmp_path / ".venv", symlinks=True)
    assert "apt install python3-venv" in make(tmp_path, "demo", without_ensurepip=True)
    assert "No matching distribution" in make(tmp_path, "demo")
