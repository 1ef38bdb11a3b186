"""Builds an earlier commit for mixed-version clusters, and caches it in build/previous.

The sources are extracted with `git archive`, and only the modules that a member needs are compiled. The commit is
TENURE_FAULTS_PREVIOUS if set, or else the newest release in `tests/releases.txt`.
"""

import fcntl
import io
import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "tests" / "releases.txt"
PREVIOUS = ROOT / "build" / "previous"
# _kv is for the first release. File fault injection is in `_dev.file_faults` up to fb06f1ce, then in `_dev.compiled`.
WHAT_A_MEMBER_RUNS = "_core,_host,_kv,_net,_raft,_redis,_storage,_store,_dev.file_faults,_dev.compiled,_dev.raft"
WHAT_COMMANDS_NEED = "_dynamodb,_dev.proof,_proof"  # earlier releases call it _proof


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, check=True, capture_output=True).stdout


def releases() -> list[str]:
    """Return the release commits, oldest first."""
    lines = [line for line in RELEASES.read_text().splitlines() if line.strip() and not line.startswith("#")]
    return [line.split()[0] for line in lines]


def full_name(commit: str) -> str:
    return git("rev-parse", f"{commit}^{{commit}}").decode().strip()


def previous_commit() -> str:
    """The full hash of the commit to build."""
    return full_name(os.environ.get("TENURE_FAULTS_PREVIOUS") or releases()[-1])


def previous_packages(commit: str, *, commands: bool = False) -> Path:
    """Return the import path of a commit's build, building it if necessary.

    Args:
        commit: the full hash.
        commands: whether to also build the modules that the CLI needs.
    """
    PREVIOUS.mkdir(parents=True, exist_ok=True)
    with (PREVIOUS / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        folder = PREVIOUS / f"{commit[:16]}-{sysconfig.get_config_var('SOABI')}"
        if not (folder / "whole").exists():
            shutil.rmtree(folder, ignore_errors=True)
            with tarfile.open(fileobj=io.BytesIO(git("archive", commit))) as archive:
                archive.extractall(folder, filter="data")
            compile_modules(folder, WHAT_A_MEMBER_RUNS)
            (folder / "whole").touch()
        if commands and not (folder / "with-commands").exists():
            compile_modules(folder, WHAT_COMMANDS_NEED)
            (folder / "with-commands").touch()
        return folder / "src"


def compile_modules(folder: Path, names: str) -> None:
    """Compile in place the modules with these name prefixes."""
    subprocess.run(
        [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"],
        cwd=folder,
        env={**os.environ, "TENURE_ONLY": names, "SETUPTOOLS_SCM_PRETEND_VERSION": "0.0.0"},
        check=True,
    )
