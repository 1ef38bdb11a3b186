"""Builds a third-party extension against tenure's C interface."""

import os
import subprocess
import sys
import sysconfig
import textwrap
from pathlib import Path

HERE = Path(__file__).parent


def build_guest(folder: Path, include: Path) -> Path:
    """Compile `guest.pyx` against the package in `include` and return the module's path."""
    (folder / "guest.pyx").write_text((HERE / "guest.pyx").read_text())
    (folder / "setup.py").write_text(
        textwrap.dedent(f"""
            from Cython.Build import cythonize
            from setuptools import Extension, setup
            include = {str(include)!r}
            extension = Extension("guest", ["guest.pyx"], language="c++", include_dirs=[include])
            directives = {{"language_level": 3, "freethreading_compatible": True}}
            modules = cythonize([extension], include_path=[include], compiler_directives=directives)
            setup(name="guest", ext_modules=modules)
        """)
    )
    built = subprocess.run(
        [sys.executable, "setup.py", "build_ext", "--inplace"],
        cwd=folder,
        env={name: value for name, value in os.environ.items() if name != "LD_PRELOAD"},  # do not preload a sanitizer
        capture_output=True,
        text=True,
        check=False,
    )
    assert built.returncode == 0, built.stdout + built.stderr
    return folder / f"guest{sysconfig.get_config_var('EXT_SUFFIX')}"
