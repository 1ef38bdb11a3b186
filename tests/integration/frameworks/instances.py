"""Runs web service instances as real processes, each with its own environment."""

import contextlib
import http.client
import os
import subprocess
import sys
from pathlib import Path

from tests.harness.ports import free_addresses
from tests.harness.processes import PACKAGES, Process
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import keepers

ENVIRONMENT = {
    "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    "PYTHONPATH": str(PACKAGES),
    "PYTHONUNBUFFERED": "1",
    # Flask's reloader would walk through all installed packages, which takes longer than the rest of its test.
    "FLASK_RUN_EXCLUDE_PATTERNS": os.pathsep.join(f"{one}*" for one in (sys.prefix, sys.base_prefix, PACKAGES)),
}


def environment(variables):
    """Return the subprocess environment, minus any inherited `TENURE_URL`."""
    return {name: value for name, value in os.environ.items() if name != "TENURE_URL"} | ENVIRONMENT | variables


def three_members(*directories):
    """Return the environment variables for three members of one group."""
    members = ",".join(f"{id}={address}" for id, address in free_addresses([1, 2, 3]).items())
    common = {"TENURE_CLUSTER": "shop", "TENURE_MEMBERS": members, "TENURE_SECRET": "s" * 32}
    common |= {"TENURE_CALL_TIMEOUT_S": str(HANG_S), "TENURE_STALL_LIMIT_S": str(HANG_S)}
    return [common | {"TENURE_URL": str(one), "TENURE_MEMBER_ID": str(id)} for id, one in enumerate(directories, 1)]


def ask(port, path, method="GET", headers=None):
    """Return the status, the body and the headers of one request."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=HANG_S)) as connection:
        connection.request(method, path, headers=headers or {})
        answer = connection.getresponse()
        return answer.status, answer.read().decode(), answer.headers


class Processes(contextlib.AbstractContextManager):
    """Starts processes and kills them on exit. Logs and data directories live under `folder`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.started: list[Process] = []

    def start(self, command, cwd, variables):
        """Start a shell command, or an argument list without a shell. Shells crash under ThreadSanitizer."""
        arguments = ["bash", "-c", f"exec {command}"] if isinstance(command, str) else command
        process = Process(
            arguments, log=self.folder / f"log-{len(self.started)}", cwd=cwd,
            env=environment(variables), stdin=subprocess.DEVNULL, start_new_session=True,
        )  # fmt: skip
        self.started.append(process)
        return process

    def run(self, command, cwd, variables, code=0):
        """Run a command, check that it exits with `code`, and return its output."""
        done = subprocess.run(
            ["bash", "-c", command], cwd=cwd, env=environment(variables),
            capture_output=True, text=True, check=False, timeout=3 * HANG_S,
        )  # fmt: skip
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def logs(self):
        return "\n".join(path.read_text() for path in sorted(self.folder.glob("log-*")))

    def __exit__(self, *exc_info):
        for process in self.started:
            process.end()
        wait_until(lambda: not keepers(self.folder), "the keepers end")
