"""Runs the steps of the wheel-building workflow locally. `python -m tests.wheels python3.11 python3.13 ...`

From the source distribution of this checkout it builds the wheel of each interpreter, or takes one that it has built
and that fits, installs it into an empty environment, and runs the workflow's own test commands there. What differs from
the workflow is the machine: its C library decides on which others a wheel runs. The wheels stay in `dist/`.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import yaml
from tests.compiled_sources import ROOT

WORKFLOW = ROOT / ".github" / "workflows" / "wheels.yml"
KIND = "import sys, sysconfig; print(sys.version_info >= (3, 12) and not sysconfig.get_config_var('Py_GIL_DISABLED'))"


def settings() -> dict[str, str]:
    """The workflow's settings for cibuildwheel."""
    steps = yaml.safe_load(WORKFLOW.read_text())["jobs"]["wheels"]["steps"]
    (found,) = [step["env"] for step in steps if "cibuildwheel" in step.get("uses", "")]
    return found


def run(*command: str | Path, **options: object) -> None:
    print("$", *command, flush=True)
    subprocess.run([str(word) for word in command], check=True, **options)


def source_distribution(folder: Path) -> Path:
    """Build it and unpack it; returns the folder with the sources."""
    run(sys.executable, "-m", "build", "--sdist", "--outdir", folder, ROOT)
    (packed,) = folder.glob("*.tar.gz")
    with tarfile.open(packed) as archive:
        archive.extractall(folder, filter="data")
    return packed.with_name(packed.name.removesuffix(".tar.gz"))


def judge(python: str, source: Path, folder: Path, stable: list[Path]) -> Path:
    """Build and test the wheel for one interpreter; `stable` holds the one for the stable ABI once it was built."""
    home = Path(tempfile.mkdtemp(dir=folder))
    run(python, "-m", "venv", home / "venv")
    binaries = home / "venv" / "bin"
    has_stable_abi = subprocess.run([python, "-c", KIND], check=True, capture_output=True, text=True).stdout == "True\n"
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {
        "PATH": f"{binaries}:{os.environ['PATH']}",
        "TENURE_ABI3": str(int(has_stable_abi)),
    }
    if has_stable_abi and stable:
        (wheel,) = stable
    else:
        run(binaries / "python", "-m", "pip", "wheel", "--no-deps", "--wheel-dir", home, source, env=environment)
        (wheel,) = home.glob("*.whl")
        if has_stable_abi:
            stable.append(wheel)
    said = settings()
    run("sh", "-c", said["CIBW_BEFORE_TEST"].replace("{package}", str(source)), env=environment)
    extras = said["CIBW_TEST_EXTRAS"]
    run(binaries / "python", "-m", "pip", "install", f"{wheel}[{extras}]", env=environment)
    run(binaries / "python", "-m", "pip", "install", *said["CIBW_TEST_REQUIRES"].split(), env=environment)
    run("sh", "-c", said["CIBW_TEST_COMMAND"].replace("{package}", str(source)), env=environment, cwd=home)
    return wheel


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("python", nargs="+", help="an interpreter: a name on PATH, or a path")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        source = source_distribution(folder)
        stable: list[Path] = []
        for python in arguments.python:
            wheel = judge(python, source, folder, stable)
            (ROOT / "dist").mkdir(exist_ok=True)
            (ROOT / "dist" / wheel.name).write_bytes(wheel.read_bytes())
            print(f"{python}: {wheel.name}, {wheel.stat().st_size / 1e6:.1f} MB: good", flush=True)


if __name__ == "__main__":
    main()
