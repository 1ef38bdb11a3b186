"""Compile checks for aarch64, the release target that local builds do not cover.

Cython generates the same C++ for every target, so these tests syntax-check the in-place build's files with a cross
compiler. `python -m tests.wheels` builds the real wheels.

`make test-long` checks the "exposed" modules, which cover our C++. The release check covers the rest.
"""

import runpy
import shutil
import subprocess
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.compiled_sources import ROOT, SOURCES, compiled_modules, dependencies
from tests.harness.generated_cpp import generated_file
from tests.harness.skips import lacking

pytestmark = [pytest.mark.long, pytest.mark.uninstrumented, pytest.mark.timeout(1800)]

CROSS_COMPILER, EMULATOR = "aarch64-linux-gnu-g++", "qemu-aarch64"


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


def sources_that_cover_our_cpp():
    """One module for each of our headers, and for each file that declares a system call or has verbatim C++."""
    users = {path: source for source in compiled_modules().values() for path in dependencies(source)}
    return {source for path, source in users.items() if path.suffix == ".hpp" or "cdef extern" in path.read_text()}


def generated_files(is_chosen):
    """Return the generated C++ file of each module selected by `is_chosen`."""
    found = [generated_file(name) for name, source in compiled_modules().items() if is_chosen(source)]
    assert found
    return found


@pytest.mark.parametrize(
    "is_exposed", [True, pytest.param(False, marks=pytest.mark.release)], ids=["exposed", "others"]
)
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
