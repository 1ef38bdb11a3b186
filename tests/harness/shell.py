"""Resets the environment variables that would make test results depend on the user's shell.

Workers and the processes that tests start inherit the changes. This is a pytest plugin; `conftest.py` registers it.
"""

import os
import re
import stat
import tempfile
from pathlib import Path

import pytest

COLOUR_VARIABLES = (
    *("FORCE_COLOR", "NO_COLOR", "CLICOLOR_FORCE", "PY_COLORS", "PYTHON_COLORS"),
    *("TTY_COMPATIBLE", "TTY_INTERACTIVE"),  # read by Rich
)
STORE_VARIABLES = ("TENURE_URL", "TENURE_ADMIN", "TENURE_REDIS")  # tests must never reach the user's own store
LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
# A Unix socket's path is limited to 107 bytes, and pytest's own folder names take up most of them.
MAX_TMPDIR_LENGTH = 20
FALLBACK_TMPDIRS = (Path("/tmp"), Path("/var/tmp"))
NOTICE = pytest.StashKey[str]()


def exempt_loopback_from_proxies() -> None:
    """Extend `no_proxy`. The proxy itself stays set, because tests that run pip may need it."""
    current = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    hosts = ["*"] if current == "*" else dict.fromkeys(filter(None, [*current.split(","), *LOOPBACK_HOSTS]))
    os.environ.update(dict.fromkeys(("no_proxy", "NO_PROXY"), ",".join(hosts)))


def tmpdir_problem(folder: Path) -> str | None:
    """Return why the tests cannot keep their temporary files in `folder`, or None if they can."""
    folder = folder.resolve()
    if not os.access(folder, os.W_OK | os.X_OK):
        return "is not writable"
    if not re.fullmatch(r"[\w./-]+", str(folder), re.ASCII):
        return "contains spaces or special characters"
    if len(str(folder)) > MAX_TMPDIR_LENGTH:
        return "is too long for Unix socket paths"
    if os.getuid() == 0 and not all(path.stat().st_mode & stat.S_IXOTH for path in (folder, *folder.parents)):
        return "is not accessible to servers that refuse to run as root"
    return None


def replace_unsuitable_tmpdir(config: pytest.Config) -> None:
    current = Path(tempfile.gettempdir())
    fallback = next((folder for folder in FALLBACK_TMPDIRS if not tmpdir_problem(folder)), None)
    if fallback and (problem := tmpdir_problem(current)):
        os.environ["TMPDIR"] = tempfile.tempdir = str(fallback)
        config.stash[NOTICE] = f"temporary files: using {fallback}, because {current} {problem}"


@pytest.hookimpl(tryfirst=True)  # before the workers start, but after pytest has chosen its own colours
def pytest_sessionstart(session: pytest.Session) -> None:
    for name in (*COLOUR_VARIABLES, *STORE_VARIABLES):
        os.environ.pop(name, None)
    exempt_loopback_from_proxies()
    replace_unsuitable_tmpdir(session.config)


def pytest_report_header(config: pytest.Config) -> str | None:
    return config.stash.get(NOTICE, None)
