"""Runs the steps of the wheel-building workflow locally. `python -m tests.wheels python3.11 python3.13 client ...`

From the source distribution of this checkout it builds the wheel of each interpreter, or takes one that it has built
from the same sources and that fits. It installs that into an empty environment outside the checkout, and runs the
workflow's own test commands there. Then it uses the wheel as the manual says: the microbenchmarks, and the example
server. What differs from the workflow is the machine: its C library decides on which others a wheel runs.

`client` is the wheel without compiled modules. It must reach a member of this checkout, and then the tests of such
installations run. The wheels stay in `dist/`.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import yaml
from tests.harness.compiled_sources import ROOT, SDIST_LOCK, same_version
from tests.harness.file_lock import one_at_a_time

import tenure

WORKFLOW = ROOT / ".github" / "workflows" / "wheels.yml"
BUILT = ROOT / "build" / "wheels"
KIND = """
import sys, sysconfig
has_stable_abi = sys.version_info >= (3, 12) and not sysconfig.get_config_var("Py_GIL_DISABLED")
print("abi3" if has_stable_abi else sysconfig.get_config_var("SOABI"))
"""
CLIENT = """
import sys, tenure
with tenure.connect(sys.argv[1]) as store, store.lock("lock"):
    store["copy"] = store["greeting"]
"""
BUILD_INPUTS = ("cython", "src/tenure", "setup.py", "pyproject.toml", "README.md")


def settings() -> dict[str, str]:
    """The workflow's settings for cibuildwheel."""
    steps = yaml.safe_load(WORKFLOW.read_text())["jobs"]["wheels"]["steps"]
    (found,) = [step["env"] for step in steps if "cibuildwheel" in step.get("uses", "")]
    return found


class Environment:
    """A new virtual environment, in which commands see nothing of the checkout."""

    def __init__(self, python: str, home: Path, **variables: str) -> None:
        self.home = home
        self.variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables
        self.run(python, "-m", "venv", home / "venv")
        self.variables["PATH"] = f"{home / 'venv' / 'bin'}:{os.environ['PATH']}"

    def run(self, *command: str | Path) -> None:
        print("$", *command, flush=True)
        subprocess.run([str(word) for word in command], check=True, cwd=self.home, env=self.variables)

    def install(self, *requirements: str | Path) -> None:
        self.run("python", "-m", "pip", "install", "--quiet", *requirements)


def source_distribution(folder: Path) -> Path:
    """Build it and unpack it; returns the folder with the sources."""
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
    """Build the wheel with the environment's pip, unless these sources have one of this kind."""
    folder = BUILT / f"{kind}-{digest_of(source)}"
    with one_at_a_time(BUILT / f"{kind}.lock"):
        if not list(folder.glob("*.whl")):
            # The tests must find nothing that a build leaves.
            copy = shutil.copytree(source, environment.home / "building")
            environment.run("python", "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", folder, copy)
    (wheel,) = folder.glob("*.whl")
    return wheel


def check_wheel(python: str, source: Path, home: Path) -> Path:
    """Build and test the wheel for one interpreter."""
    kind = subprocess.check_output([python, "-c", KIND], text=True).strip()
    environment = Environment(python, home, TENURE_ABI3=str(int(kind == "abi3")))
    wheel, said = wheel_for(kind, source, environment), settings()
    environment.run("sh", "-c", said["CIBW_BEFORE_TEST"].replace("{package}", str(source)))
    environment.install(f"{wheel}[{said['CIBW_TEST_EXTRAS']}]", *said["CIBW_TEST_REQUIRES"].split())
    environment.run("sh", "-c", said["CIBW_TEST_COMMAND"].replace("{package}", str(source)))
    environment.install(f"{wheel}[bench]")
    environment.run(
        "python", "-m", "pytest", source / "benchmarks" / "test_cluster.py", "-q", "--benchmark-json=reads.json"
    )
    environment.run("python", "-m", "pytest", source / "tests" / "integration" / "capi", "-q", "-k", "not wheel")
    return wheel


def check_client(source: Path, home: Path) -> Path:
    """Build the wheel without compiled modules, and use it beside a member of this checkout."""
    environment = Environment(sys.executable, home, TENURE_CLIENT_ONLY="1")
    wheel = wheel_for("client", source, environment)
    assert wheel.name.endswith("-py3-none-any.whl"), wheel
    environment.install(wheel)
    with tenure.open(home / "data", redis="127.0.0.1:0") as member:
        member["greeting"] = b"hello"
        environment.run("python", "-W", "error", "-c", CLIENT, member.engine.redis_address)
        assert member["copy"] == b"hello"
    tests = ("tests/package/test_client_wheel.py", "tests/integration/coordinator/test_without_core.py")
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
