"""Finds the interpreters and servers that the release check needs, and installs those that are missing.

A program on PATH is used only if it runs and has the right version, since it could be a version manager's shim.
Otherwise, micromamba installs it from conda-forge into a separate environment under TENURE_PROGRAMS (default:
`build/programs`). Programs that must be compiled for this interpreter are installed with pip instead.
"""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.harness.file_lock import one_at_a_time
from tests.harness.tree import ROOT

# Building and testing wheels requires Python's headers and pip.
DESCRIBE_PYTHON = """
import ensurepip, os, sys, sysconfig
assert os.path.exists(os.path.join(sysconfig.get_path("include"), "Python.h"))
print("%d.%d%s" % (*sys.version_info[:2], "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""))
"""
INSTALL_S = 900


class Missing(Exception):
    """A program is unavailable and cannot be installed."""


@dataclass(frozen=True)
class Program:
    name: str  # also the environment's name
    command: str
    package: str
    arguments: tuple[str, ...]  # arguments that print the version
    version: str  # regex for the version output
    from_pip: bool = False

    def runs_at(self, path: str | Path) -> bool:
        try:
            ran = subprocess.run([path, *self.arguments], capture_output=True, text=True, timeout=60, check=True)
        except OSError, subprocess.SubprocessError:
            return False
        return re.search(self.version, ran.stdout) is not None


def python(version: str) -> Program:
    package = f"python-freethreading={version[:-1]}" if version.endswith("t") else f"python={version}"
    return Program(f"python{version}", f"python{version}", package, ("-c", DESCRIBE_PYTHON), f"^{re.escape(version)}$")


REDIS_8 = Program("redis8", "redis-server", "redis-server=8", ("--version",), r"^Redis server v=8\.")
VALKEY = Program("valkey", "valkey-server", "valkey-server", ("--version",), r"[Ss]erver v=\d")
POSTGRESQL = Program("postgresql", "postgres", "postgresql", ("--version",), r"PostgreSQL\) (1[89]|[2-9]\d)")
# Require QEMU 10: Debian 12's 7.2 runs out of memory when a store reserves address space.
QEMU = Program("qemu", "qemu-execve-aarch64", "qemu-execve-aarch64>=10", ("--version",), r"version [1-9]\d\.")
# mod_wsgi is tied to the Python it was built for. If Apache is missing, pip builds that too.
MOD_WSGI = Program(
    f"mod_wsgi-{sys.implementation.cache_tag}",
    "mod_wsgi-express",
    "mod-wsgi" if shutil.which("apxs") else "mod-wsgi-standalone",
    ("module-location",),
    re.escape(sys.implementation.cache_tag),
    from_pip=True,
)


def programs_folder() -> Path:
    folder = Path(os.environ.get("TENURE_PROGRAMS") or ROOT / "build" / "programs").resolve()
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def locate(program: Program) -> Path:
    """Return the program's path, installing it if needed. Raises `Missing` on failure."""
    if (found := shutil.which(program.command)) and program.runs_at(found):
        return Path(found)
    folder = programs_folder()
    path = folder / program.name / "bin" / program.command
    with one_at_a_time(folder / f"{program.name}.lock"):
        if not program.runs_at(path):
            (install_from_pip if program.from_pip else install)(program.package, folder / program.name)
            if not program.runs_at(path):
                raise Missing(f"{program.package} was installed, but {path} does not run or has another version")
    return path


def install_from_pip(package: str, environment: Path) -> None:
    print(f"installing {package} into {environment}", flush=True)
    run_installer("venv", package, [sys.executable, "-m", "venv", "--clear", str(environment)])
    run_installer("pip", package, [str(environment / "bin" / "python"), "-m", "pip", "install", "--quiet", package])


def install(package: str, environment: Path, *options: str) -> None:
    if shutil.which("micromamba") is None:
        raise Missing(f"{package} was not found, and micromamba is not installed")
    print(f"installing {package} into {environment}", flush=True)
    command = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(environment)]
    command += ["--override-channels", "--channel", "conda-forge", *options, package]
    run_installer("micromamba", package, command)


def run_installer(name: str, package: str, command: list[str]) -> None:
    try:
        subprocess.run(command, capture_output=True, text=True, timeout=INSTALL_S, check=True)
    except subprocess.CalledProcessError as error:
        last_line = error.stderr.strip().rpartition("\n")[2].strip()
        raise Missing(f"{name} could not install {package}: {last_line}") from None
    except subprocess.TimeoutExpired:
        raise Missing(f"{name} did not install {package} within {INSTALL_S} s") from None
