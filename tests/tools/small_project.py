"""A minimal project for testing the build."""

import os
import shutil
import subprocess
import sys

from tests.harness.compiled_sources import ROOT
from tests.harness.waiting import HANG_S

BUILD = (sys.executable, "setup.py", "--quiet", "build_ext", "--inplace")


class Project:
    """Our `setup.py` with one small module, which exports one number from a .pyx file and one from a header."""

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

    def compiler(self, case):
        """Write a g++ wrapper that first matches its arguments against the given shell `case` branch."""
        script = self.root / "compiler"
        script.write_text(f'#!/bin/sh\ncase "$*" in {case};; esac\nexec g++ "$@"\n')
        script.chmod(0o755)
        return str(script)

    def environment(self, **variables):
        defaults = {"SETUPTOOLS_SCM_PRETEND_VERSION": "1.0", "TENURE_QUICK": "1", "CYTHON_CACHE_DIR": "cache"}
        return os.environ | defaults | variables

    def build(self, command=BUILD, **variables):
        """Run the build and return its stderr."""
        options = {"capture_output": True, "text": True, "timeout": 4 * HANG_S}
        return subprocess.run(command, cwd=self.root, env=self.environment(**variables), check=False, **options).stderr

    def numbers(self):
        program = "from tenure._core.compiled import *; print(first, second)"
        return subprocess.check_output([sys.executable, "-c", program], cwd=self.root / "src", text=True).split()
