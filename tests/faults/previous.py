"""Builds an earlier commit for mixed-version clusters, and caches it in build/previous.

The sources are extracted with `git archive`, and only the modules that a member needs are compiled. The commit is
TENURE_FAULTS_PREVIOUS if set, or else the newest release in `tests/releases.txt`.

If TENURE_FAULTS_PREVIOUS_PYTHON names an interpreter, the commit is built for that one. Its import path then has a
`sitecustomize` module that switches to this interpreter, so tests start both builds with the same command. That
interpreter also runs some of the tests' own programs, which `per-file-target-version` in pyproject.toml lists.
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
LIBRARIES = (  # for the build, and for the tests' programs
    *("setuptools", "setuptools-scm", "cython>=3.3,<3.4"),
    *("attrs", "click", "cronsim", "lupa", "psycopg[binary]", "pydantic", "redis", "rich", "sortedcontainers"),
)
SWITCH_INTERPRETER = """
import os, sys
if sys.executable != {python!r}:
    os.execv({python!r}, [{python!r}, *sys.orig_argv[1:]])
"""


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
        other = os.environ.get("TENURE_FAULTS_PREVIOUS_PYTHON")
        python = python_with_libraries(other) if other else sys.executable
        folder = PREVIOUS / f"{commit[:16]}-{Path(other).name if other else sysconfig.get_config_var('SOABI')}"
        if not (folder / "whole").exists():
            shutil.rmtree(folder, ignore_errors=True)
            with tarfile.open(fileobj=io.BytesIO(git("archive", commit))) as archive:
                archive.extractall(folder, filter="data")
            compile_modules(python, folder, WHAT_A_MEMBER_RUNS)
            if other:
                (folder / "src" / "sitecustomize.py").write_text(SWITCH_INTERPRETER.format(python=python))
            (folder / "whole").touch()
        if commands and not (folder / "with-commands").exists():
            compile_modules(python, folder, WHAT_COMMANDS_NEED)
            (folder / "with-commands").touch()
        return folder / "src"


def python_with_libraries(interpreter: str) -> str:
    """Return the Python of a virtual environment for `interpreter`, creating it if necessary."""
    environment = PREVIOUS / f"venv-{Path(interpreter).name}"
    python = str(environment / "bin" / "python")
    if not (environment / "whole").exists():
        subprocess.run([interpreter, "-m", "venv", "--clear", environment], check=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--upgrade", *LIBRARIES], check=True)
        (environment / "whole").touch()
    return python


def compile_modules(python: str, folder: Path, names: str) -> None:
    """Compile in place the modules with these name prefixes."""
    subprocess.run(
        [python, "setup.py", "--quiet", "build_ext", "--inplace"],
        cwd=folder,
        env={**os.environ, "TENURE_ONLY": names, "SETUPTOOLS_SCM_PRETEND_VERSION": "0.0.0"},
        check=True,
    )
