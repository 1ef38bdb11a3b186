"""`setup.py` builds a module again exactly when something that it is made from has changed."""

import os
import shutil
import subprocess
import sys

import pytest
from tests.harness.compiled_sources import ROOT
from tests.harness.waiting import HANG_S

pytestmark = pytest.mark.uninstrumented


class Project:
    """Our `setup.py` over one small folder, whose module has a number from a file and one from a header."""

    def __init__(self, root):
        self.root, self.folder = root, root / "cython" / "tenure" / "_core"
        for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
            shutil.copy(ROOT / name, root)
        for package in (root / "src" / "tenure", root / "src" / "tenure" / "_core"):
            package.mkdir(parents=True)
            (package / "__init__.py").touch()
        self.folder.mkdir(parents=True)
        (self.folder / "compiled.pyx").write_text('include "first.pyx"\ninclude "second.pyx"\n')
        (self.folder / "first.pyx").write_text("first = 1\n")
        (self.folder / "second.pyx").write_text(
            'cdef extern from "tenure/_core/second.hpp":\n    int SECOND\nsecond = SECOND\n'
        )
        (self.folder / "second.hpp").write_text("#define SECOND 1\n")

    def build(self, **variables):
        """Returns what the build has printed."""
        variables = {
            "SETUPTOOLS_SCM_PRETEND_VERSION": "1.0",
            "TENURE_QUICK": "1",
            "CYTHON_CACHE_DIR": "cache",
        } | variables
        command = [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"]
        options = {"capture_output": True, "text": True, "timeout": 4 * HANG_S}
        return subprocess.run(command, cwd=self.root, env=os.environ | variables, check=False, **options).stderr

    def numbers(self):
        program = "from tenure._core.compiled import *; print(first, second)"
        return subprocess.check_output([sys.executable, "-c", program], cwd=self.root / "src", text=True).split()


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_an_edit_during_a_build_is_in_the_next_one(project):
    compiler = project.root / "compiler"
    compiler.write_text(
        f'#!/bin/sh\ncase "$*" in *.cpp*) echo "first = 2" > {project.folder}/first.pyx;; esac\nexec g++ "$@"\n'
    )
    compiler.chmod(0o755)
    project.build(CXX=str(compiler))
    assert project.numbers() == ["1", "1"]
    project.build()
    assert project.numbers() == ["2", "1"]


def test_a_header_and_a_directive_count_as_inputs(project):
    assert "compiling tenure._core.compiled" in project.build()
    assert "compiling" not in project.build()
    (project.folder / "second.hpp").write_text("#define SECOND 2\n")
    project.build()
    assert project.numbers() == ["1", "2"]
    setup = project.root / "setup.py"
    setup.write_text(setup.read_text().replace('"cdivision": True', '"cdivision": False'))
    assert "translating 1 modules" in project.build()


def test_an_error_of_cython_is_named_and_the_build_goes_on_after_its_mend(project):
    (project.folder / "first.pyx").write_text("first = unknown\n")
    printed = project.build()
    assert "first.pyx:1:8: undeclared name not builtin: unknown" in printed
    assert printed.splitlines()[-1].startswith("error: Cython has failed")
    (project.folder / "first.pyx").write_text("first = 3\n")
    project.build()
    assert project.numbers() == ["3", "1"]
