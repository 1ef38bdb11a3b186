"""The build reports a missing tool early and names its package. It succeeds once the tool is installed."""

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


def test_missing_compiler_or_python_headers_are_reported_before_cython_runs(tmp_path):
    project = Project(tmp_path)
    for compiler, package in (("no-such-compiler", "g++"), (project.compiler(WITHOUT_INCLUDE_FOLDERS), "python3-dev")):
        for command in (BUILD, PIP):
            printed = project.build(command, CXX=compiler)
            assert f"apt install {package}" in printed
            assert "translating" not in printed
    project.build()
    assert project.numbers() == ["1", "1"]
    assert "apt install" not in project.build(CXX="no-such-compiler"), "nothing is left to compile"


@pytest.mark.parametrize("option", ["-nostdinc", "-nostdinc++"])
def test_missing_standard_headers_are_reported_before_cython_runs(tmp_path, option):
    printed = Project(tmp_path).build(CXX=f"g++ {option}")
    assert "apt install g++" in printed
    assert "translating" not in printed


def test_missing_kernel_headers_are_reported_before_cython_runs(tmp_path):
    """On Alpine, the compiler's package does not include them."""
    header = tmp_path / "broken" / "linux" / "futex.h"
    header.parent.mkdir(parents=True)
    header.write_text("#error No such file or directory\n")
    printed = Project(tmp_path).build(CXX=f"g++ -I{header.parent.parent}")
    assert "apk add g++ linux-headers" in printed
    assert "translating" not in printed


def make(folder, target, *, without_ensurepip=False):
    """Run `make` and return its stderr. pip has no index, so it fails at the first download."""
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
def test_missing_venv_module_is_reported_before_creating_an_environment(tmp_path, target):
    assert "apt install python3-venv" in make(tmp_path, target, without_ensurepip=True)
    assert list(tmp_path.rglob("pyvenv.cfg")) == []


def test_make_installs_pip_into_an_environment_that_lacks_it(tmp_path):
    """Both `uv venv` and a failed Debian `venv` leave an environment without pip."""
    venv.create(tmp_path / ".venv", symlinks=True)
    assert "apt install python3-venv" in make(tmp_path, "demo", without_ensurepip=True)
    assert "No matching distribution" in make(tmp_path, "demo")
