"""Runs the wheels' tests on aarch64, in an emulator. `python -m tests.aarch64`

This machine's Python 3.15 cross-compiles the wheel from the source distribution, and installs it. Then conda-forge's
Python 3.15 for aarch64 runs cibuildwheel's test commands under qemu-user. Its `sys.executable` is a script that
starts the emulator, so tests can spawn Python even though the kernel cannot run aarch64 binaries.

QEMU uses the host's memory ordering, so a run on x86-64 cannot detect missing barriers.
"""

import os
import shlex
import shutil
import tempfile
from pathlib import Path

from tests.release_check.programs import QEMU, Missing, install, locate, programs_folder, python
from tests.wheels import BUILT, Environment, settings, shell_command, source_distribution, wheel_for

TARGET = "aarch64-linux-gnu"
CROSS_COMPILER = f"{TARGET}-g++"
PLATFORMS = ("linux_aarch64", "manylinux2014_aarch64", "manylinux_2_28_aarch64")
LEFT_OUT = (
    # These compile and run a program for the host architecture.
    "core/test_writer.py",
    # Too close to its timeout under emulation.
    "engine/test_format_upgrade.py::test_killed_upgrade_resumes_when_run_again",
    # These compare with the host's Redis. aarch64 uses fused multiply-add, has a wider `long double`,
    # and gives 0/0 a different sign.
    "redis_commands/test_collections.py::test_random_commands_match_redis",
    "redis_commands/test_geo.py::test_random_commands_match_redis",
    "redis_commands/test_strings.py::test_random_commands_match_redis",
    "redis_commands/test_scripts.py::test_lua_number_arguments_are_formatted_as_in_redis",
    # QEMU ignores MADV_REMOVE, so pages are never released.
    "store/test_compaction.py::test_free_pages_are_released_and_reused_without_moving_values",
    "store/test_compaction.py::test_small_values_are_compacted_incrementally_and_keep_their_versions",
    "store/test_compaction.py::test_open_snapshot_pauses_compaction_and_stays_intact",
)


def python_for_aarch64() -> Path:
    """Install conda-forge's Python if needed, and return its prefix."""
    prefix = programs_folder() / "python3.15-aarch64"
    if not (prefix / "bin" / "python3.15").exists():
        install("python=3.15", prefix, "--platform", "linux-aarch64", "--no-pyc")
    return prefix


def cross_compiling(prefix: Path) -> dict[str, str]:
    """Return the environment for cross-compiling against the interpreter in `prefix`."""
    compiler = f"ccache {CROSS_COMPILER}" if shutil.which("ccache") else CROSS_COMPILER
    # setup.py adds -fsigned-char only when it runs on aarch64.
    flags = shlex.join(["-DNDEBUG", "-fwrapv", "-fsigned-char", f"-I{prefix / 'include' / 'python3.15'}"])
    return {
        **dict.fromkeys(("CC", "CXX"), compiler),
        **dict.fromkeys(("CFLAGS", "CXXFLAGS"), flags),
        **dict.fromkeys(("LDSHARED", "LDCXXSHARED"), f"{compiler} -shared"),
        "SETUPTOOLS_EXT_SUFFIX": f".cpython-315-{TARGET}.so",
        "_PYTHON_HOST_PLATFORM": "linux-aarch64",
    }


def emulate(venv: Path, prefix: Path, qemu: Path) -> None:
    """Replace the interpreter of a virtual environment by the emulated one."""
    # QEMU's default CPU uses pointer authentication, which is slow to emulate.
    emulator = shlex.join([str(qemu), "-cpu", "neoverse-n1", "-L", f"/usr/{TARGET}"])
    interpreter = shlex.quote(str(prefix / "bin" / "python3.15"))
    for script in list(venv.glob("bin/python*")):
        script.unlink()
        script.write_text(f'#!/bin/sh\nexec {emulator} -0 "$0" {interpreter} "$@"\n')
        script.chmod(0o755)
    (venv / "pyvenv.cfg").write_text(f"home = {prefix / 'bin'}\ninclude-system-site-packages = false\n")
    (venv / "bin" / "gcc").symlink_to(str(shutil.which(f"{TARGET}-gcc")))  # for the libraries that tests preload


def check(home: Path) -> None:
    """Build and install with the faster native interpreter, then test with the emulated one."""
    native, prefix, qemu = locate(python("3.15")), python_for_aarch64(), locate(QEMU)
    said, source, venv = settings(), source_distribution(home), home / "venv"
    packages = venv / "lib" / "python3.15" / "site-packages"
    environment = Environment(str(native), home, **cross_compiling(prefix))
    wheel = wheel_for("cp315-aarch64", source, environment)
    environment.install(
        *(f"--platform={platform}" for platform in PLATFORMS),
        *("--only-binary=:all:", "--target", packages),
        *(f"{wheel}[{','.join(said['test-extras'])}]", *said["test-requires"]),
    )
    shutil.move(packages / "bin" / "tenure", venv / "bin")
    environment.run("sh", "-c", shell_command(said["before-test"], source))
    emulate(venv, prefix, qemu)
    tiers = ("--tier=quick", "--tier=system", "--tier=long")
    options = [*tiers, "--timeout=1800", *(f"--deselect=tests/unit/{one}" for one in LEFT_OUT)]
    environment.variables["PYTEST_ADDOPTS"] = f"{shlex.join(options)} {os.environ.get('PYTEST_ADDOPTS', '')}"
    environment.run("sh", "-c", shell_command(said["test-command"], source))


def main() -> None:
    if not shutil.which(CROSS_COMPILER):
        raise SystemExit(f"{CROSS_COMPILER} is missing: apt-get install g++-{TARGET}")
    BUILT.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="tenure-aarch64-") as home:
        try:
            check(Path(home))
        except Missing as error:
            raise SystemExit(str(error)) from None


if __name__ == "__main__":
    main()
