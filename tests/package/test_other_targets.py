"""Compile checks for the release targets that local builds do not cover: the stable ABI and aarch64.

Cython generates the same C++ for every target, so these tests syntax-check the in-place build's files with different
flags or a cross compiler. `python -m tests.wheels` builds the real wheels.

CI checks the "exposed" modules, which cover our C++ and our use of Python's C API. The release check covers the rest.
"""

from __future__ import annotations

import re
import runpy
import shutil
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.compiled_sources import ROOT, SOURCES, compiled_modules, dependencies
from tests.harness.generated_cpp import generated_file
from tests.harness.skips import lacking

pytestmark = [pytest.mark.uninstrumented, pytest.mark.timeout(1800)]

CROSS_COMPILER, EMULATOR = "aarch64-linux-gnu-g++", "qemu-aarch64"
# The limited API of 3.11 is a subset of 3.12's, which the wheel uses.
STABLE_ABI = "-DPy_LIMITED_API=0x{:02X}{:02X}0000".format(*min(sys.version_info[:2], (3, 12)))
needs_the_gil = pytest.mark.skipif(bool(sysconfig.get_config_var("Py_GIL_DISABLED")), reason="it has no stable ABI")
in_two_parts = pytest.mark.parametrize(
    "is_exposed", [True, pytest.param(False, marks=pytest.mark.release)], ids=["exposed", "others"]
)
PYTHON_API = re.compile(r"cpython|Python\.h|\b_?Py[A-Z_]")


def require(*programs):
    if missing := [program for program in programs if not shutil.which(program)]:
        lacking(f"needs {' and '.join(missing)}: apt-get install g++-aarch64-linux-gnu qemu-user")


def complaints(compiler, flags, sources):
    """Syntax-check the files with the build's flags, and return any errors."""
    build = runpy.run_path(str(ROOT / "setup.py"))
    includes = [SOURCES, ROOT / build["PROOF_SOURCES"], sysconfig.get_path("include")]
    command = [compiler, *build["COMPILE"], "-O0", *flags, *(f"-I{one}" for one in includes)]

    def check(source):
        proof = ["-DTENURE_PROOF=1"] if "/_dev/proof/" in str(source) else []
        arguments = [*command, *proof, "-fsyntax-only", source]
        done = subprocess.run(arguments, capture_output=True, text=True, check=False)
        return done.stderr if done.returncode else ""

    with ThreadPoolExecutor(build["jobs"]()) as pool:
        return "".join(pool.map(check, sources))


def uses_python_api(source):
    return any(PYTHON_API.search(path.read_text()) for path in dependencies(source))


def sources_that_cover_our_cpp():
    """One module for each of our headers, and for each file that declares a system call or has verbatim C++."""
    users = {path: source for source in compiled_modules().values() for path in dependencies(source)}
    return {source for path, source in users.items() if path.suffix == ".hpp" or "cdef extern" in path.read_text()}


def generated_files(is_chosen):
    """Return the generated C++ file of each module selected by `is_chosen`."""
    found = [generated_file(name) for name, source in compiled_modules().items() if is_chosen(source)]
    assert found
    return found


@needs_the_gil
@in_two_parts
def test_every_module_compiles_for_the_stable_abi(is_exposed):
    sources = generated_files(lambda source: uses_python_api(source) == is_exposed)
    assert complaints("g++", [STABLE_ABI], sources) == ""


@needs_the_gil
def test_check_detects_a_macro_outside_the_stable_abi(tmp_path):
    source = tmp_path / "planted.cpp"
    source.write_text("#include <Python.h>\nPy_ssize_t size_of(PyObject* bytes) { return PyBytes_GET_SIZE(bytes); }\n")
    assert "PyBytes_GET_SIZE" in complaints("g++", [STABLE_ABI], [source])


@in_two_parts
def test_every_module_compiles_for_aarch64(tmp_path, is_exposed):
    """Uses the host's pyconfig.h, since both architectures are 64-bit with the same byte order."""
    require(CROSS_COMPILER)
    flags = ["-fsigned-char"]
    version = f"python{sysconfig.get_config_var('LDVERSION')}"
    if (debians := Path("/usr/include", sysconfig.get_config_var("MULTIARCH") or "none", version)).exists():
        (tmp_path / "aarch64-linux-gnu").mkdir()
        (tmp_path / "aarch64-linux-gnu" / version).symlink_to(debians)
        flags.append(f"-I{tmp_path}")
    exposed = sources_that_cover_our_cpp()
    sources = generated_files(lambda source: (source in exposed) == is_exposed)
    assert complaints(CROSS_COMPILER, flags, sources) == ""


def test_aarch64_uses_hardware_crc_if_available(tmp_path):
    require(CROSS_COMPILER, EMULATOR)
    program, source = tmp_path / "check", Path(__file__).with_name("crc32c_check.cpp")
    flags = ["-std=c++17", "-O2", "-march=armv8-a", "-static", "-Wall", "-Werror", "-Wl,--wrap=getauxval"]
    subprocess.run([CROSS_COMPILER, *flags, f"-I{SOURCES}", source, "-o", program], check=True)
    assert subprocess.check_output([EMULATOR, program], text=True) == "instruction\n"
    assert subprocess.check_output([EMULATOR, program, "hidden"], text=True) == "table\n"
