"""Runs the steps of the wheel-building workflow locally. `python -m tests.wheels python3.15 python3.15t client`

Builds a wheel for each interpreter from this checkout's sdist, or reuses the one from the same sources.
Installs it in a fresh environment outside the checkout, and runs cibuildwheel's test commands from pyproject.toml,
followed by the benchmarks, the example server and asyncio tests. Unlike in the workflow, the wheels depend on this
machine's C library.

`client` builds the pure-Python wheel, connects it to a member from this checkout, and runs the client-only tests.
All wheels are saved in `dist/`.
"""

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from tests.harness.compiled_sources import ROOT, SDIST_LOCK, same_version
from tests.harness.file_lock import one_at_a_time

import tenure

BUILT = ROOT / "build" / "wheels"
NAME = """
import sys, sysconfig
print("cp%d%d%s" % (*sys.version_info[:2], "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""))
"""
CLIENT = """
import sys, tenure
with tenure.connect(sys.argv[1]) as store, store.lock("lock"):
    store["copy"] = store["greeting"]
"""
BUILD_INPUTS = ("cython", "src/tenure", "setup.py", "pyproject.toml", "README.md")


def settings() -> dict[str, Any]:
    """Return the cibuildwheel settings."""
    return tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["cibuildwheel"]


def shell_command(commands: list[str], source: Path) -> str:
    """Join a list of commands the way cibuildwheel does."""
    return " && ".join(commands).replace("{package}", str(source))


class Environment:
    """A fresh virtual environment, isolated from the checkout."""

    def __init__(self, python: str, home: Path, **variables: str) -> None:
        self.home = home
        self.working_folder = home / "empty"  # run outside the source tree, as cibuildwheel does
        self.working_folder.mkdir()
        self.variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables
        self.run(python, "-m", "venv", home / "venv")
        self.variables["PATH"] = f"{home / 'venv' / 'bin'}:{os.environ['PATH']}"

    def run(self, *command: str | Path) -> None:
        print("$", *command, flush=True)
        subprocess.run([str(word) for word in command], check=True, cwd=self.working_folder, env=self.variables)

    def install(self, *requirements: str | Path) -> None:
        self.run("python", "-m", "pip", "install", "--quiet", *requirements)


def source_distribution(folder: Path) -> Path:
    """Build and unpack the sdist, and return its directory."""
    command = [sys.executable, "-m", "build", "--sdist", "--no-isolation", "--outdir", folder, ROOT]
    with one_at_a_time(SDIST_LOCK):
        subprocess.run(command, check=True, env=os.environ | same_version(), stdout=subprocess.DEVNULL)
    (packed,) = folder.glob("*.tar.gz")
    with tarfile.open(packed) as archive:
        archive.extractall(folder, filter="data")
    return packed.with_name(packed.name.removesuffix(".tar.gz"))


def digest_of(source: Path) -> str:
    digest = hashlib.sha256()
    for top in (source / name for name in BUILD_INPUTS):
        for path in filter(Path.is_file, sorted([top, *top.rglob("*")])):
            digest.update(bytes(path.relative_to(source)) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]


def wheel_for(kind: str, source: Path, environment: Environment) -> Path:
    """Return the cached wheel of this kind for these sources, or build it with pip."""
    folder = BUILT / f"{kind}-{digest_of(source)}"
    with one_at_a_time(BUILT / f"{kind}.lock"):
        if not any(folder.glob("*.whl")):
            # Build in a copy, so that tests cannot pick up build artifacts.
            copy = shutil.copytree(source, environment.home / "building")
            environment.run("python", "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", folder, copy)
    (wheel,) = folder.glob("*.whl")
    return wheel


def check_wheel(python: str, source: Path, home: Path) -> Path:
    """Build and test the wheel for one interpreter."""
    interpreter = subprocess.check_output([python, "-c", NAME], text=True).strip()
    said, environment = settings(), Environment(python, home)
    wheel = wheel_for(interpreter, source, environment)
    environment.run("sh", "-c", shell_command(said["before-test"], source))
    environment.install(f"{wheel}[{','.join(said['test-extras'])}]", *said["test-requires"])
    environment.run("sh", "-c", shell_command(said["test-command"], source))
    environment.install(f"{wheel}[bench]")
    environment.run(
        "python", "-m", "pytest", source / "benchmarks" / "test_cluster.py", "-q", "--benchmark-json=reads.json"
    )
    environment.run("tenure", "bench", "--leases", "--short", "--plot", "plots")
    environment.run("python", "-m", "pytest", source / "tests" / "integration" / "capi", "-q", "-k", "not wheel")
    # Awaited calls rely on how asyncio drives a task, which differs between interpreters.
    environment.install("anyio", "opentelemetry-sdk", "uvloop")
    environment.run("python", "-m", "pytest", source / "tests/integration/engine/test_resumed_tasks.py", "-q")
    return wheel


def check_client(source: Path, home: Path) -> Path:
    """Build the client-only wheel, and test it against a member from this checkout."""
    environment = Environment(sys.executable, home, TENURE_CLIENT_ONLY="1")
    wheel = wheel_for("client", source, environment)
    assert wheel.name.endswith("-py3-none-any.whl"), wheel
    environment.install(wheel)
    with tenure.open(home / "data", redis="127.0.0.1:0") as member:
        member["greeting"] = b"hello"
        environment.run("python", "-W", "error", "-c", CLIENT, member.engine.redis_address)
        assert member["copy"] == b"hello"
    tests = ("tests/package/test_client_wheel.py", "tests/integration/remote/test_without_core.py")
    subprocess.run([sys.executable, "-m", "pytest", "-q", *tests], cwd=ROOT, check=True)
    return wheel


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("python", nargs="+", help="an interpreter, by its name on PATH or its path; or `client`")
    interpreters = parser.parse_args().python
    for folder in (BUILT, ROOT / "dist"):
        folder.mkdir(parents=True, exist_ok=True)
    for python in interpreters:
        with tempfile.TemporaryDirectory(prefix="tenure-wheel-") as name:
            home = Path(name)
            source = source_distribution(home)
            program = python if python == "client" else Path(shutil.which(python) or python).absolute()
            wheel = check_client(source, home) if python == "client" else check_wheel(str(program), source, home)
        shutil.copy(wheel, ROOT / "dist")
        print(f"{python}: {wheel.name}, {wheel.stat().st_size / 1e6:.1f} MB: good", flush=True)


if __name__ == "__main__":
    main()
