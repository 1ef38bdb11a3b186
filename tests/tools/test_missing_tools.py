"""The build reports a missing tool early and names its package. It succeeds once the tool is installed."""

import ast
import os
import shutil
import subprocess
import sys
import sysconfig
import venv

import pytest
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S
from tests.tools.small_project import BUILD, Project

pytestmark = pytest.mark.uninstrumented

NAME = f"python{sysconfig.get_python_version()}"
PIP = (sys.executable, "-m", "pip", "install", "--no-build-isolation", "--no-index", "--target", "installed", ".")
WITHOUT_INCLUDE_FOLDERS = '*) for word; do shift; case $word in -I*) ;; *) set -- "$@" "$word";; esac; done'


def test_missing_compiler_or_python_headers_are_reported_before_cython_runs(tmp_path):
    project = Project(tmp_path)
    for compiler, package in (("no-such-compiler", "g++"), (project.compiler(WITHOUT_INCLUDE_FOLDERS), f"{NAME}-dev")):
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
    assert f"apt install {NAME}-venv" in make(tmp_path, target, without_ensurepip=True)
    assert list(tmp_path.rglob("pyvenv.cfg")) == []


def test_make_installs_pip_into_an_environment_that_lacks_it(tmp_path):
    """Both `uv venv` and a failed Debian `venv` leave an environment without pip."""
    venv.create(tmp_path / ".venv", symlinks=True)
    assert f"apt install {NAME}-venv" in make(tmp_path, "demo", without_ensurepip=True)
    assert "No matching distribution" in make(tmp_path, "demo")


def older_python(path):
    """Write a program that fails the Makefile's check of the version, as an older Python does."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("#!/bin/sh\nexit 1\n")
    path.chmod(0o755)


def make_with_programs(folder, *arguments):
    """Run `make` with the programs in `folder / "bin"` first on the PATH, and without naming an interpreter."""
    for name in ("Makefile", "pyproject.toml", "setup.py"):
        shutil.copy(ROOT / name, folder)
    environment = {"PATH": f"{folder / 'bin'}:{os.environ['PATH']}"}
    options = {"capture_output": True, "text": True, "timeout": HANG_S}
    return subprocess.run(["make", *arguments], cwd=folder, env=environment, check=False, **options)


@pytest.mark.parametrize("target", ["demo", "test", "docs", "dist"])
def test_make_says_how_to_get_a_newer_python(tmp_path, target):
    for name in ("python3.15", "python3", "python"):
        older_python(tmp_path / "bin" / name)
    done = make_with_programs(tmp_path, target)
    assert "tenure needs Python 3.15 or later. Get it with `uv python install 3.15`" in done.stderr
    assert (done.returncode, list(tmp_path.rglob("pyvenv.cfg"))) == (2, [])


def test_make_says_to_delete_an_environment_with_an_older_python(tmp_path):
    older_python(tmp_path / ".venv" / "bin" / "python")
    done = make_with_programs(tmp_path, "test")
    assert "The environment .venv has an older one: delete that folder" in done.stderr
    assert "pip" not in done.stdout


@pytest.mark.parametrize("usable", ["python3.15", "python3", "python"])
def test_make_finds_the_usable_python_and_gives_it_the_linters(tmp_path, usable):
    for name in {"python3.15", "python3", "python"} - {usable}:
        older_python(tmp_path / "bin" / name)
    (tmp_path / "bin" / usable).symlink_to(sys.executable)
    for arguments in ((), (f"PYTHON={tmp_path / 'bin' / usable}",)):
        planned = make_with_programs(tmp_path, "--dry-run", "test", *arguments).stdout
        assert f"{usable} -m venv .venv\n" in planned
        assert ".venv/bin/ruff check" in planned


def test_pip_of_an_older_python_is_told_how_to_get_a_newer_one(monkeypatch):
    source = (ROOT / "setup.py").read_text()
    code = compile(ast.parse(source, feature_version=(3, 9)), "setup.py", "exec")
    exec(code, {"__name__": "setup", "__file__": ROOT / "setup.py"})  # imports setuptools, which needs the real version
    with monkeypatch.context() as patch:
        patch.setattr(sys, "version_info", (3, 14, 8, "final", 0))
        with pytest.raises(SystemExit, match=r"needs Python 3\.15 or later.*uv python install 3\.15"):
            exec(code, {"__name__": "setup"})
