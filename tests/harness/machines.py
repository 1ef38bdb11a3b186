"""Machines for testing a deployment: network namespaces, each with its own folder and its own view of host names.

Commands are shell scripts, as an operator would type them. A machine's /etc/tenure and /var/lib/tenure are kept in its
folder. As on Debian, a machine resolves its own name to 127.0.1.1.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
lazy from collections.abc import Iterator

import pytest
from tests.harness import netns
from tests.harness.names import Names
from tests.harness.processes import PACKAGES, Process, tail
from tests.harness.waiting import HANG_S, wait_until

SYSTEM_FOLDER = re.compile(r"/etc/tenure|/var/lib/tenure")
# A service that counts its visits.
SERVICE = """
import tenure

store = tenure.open(shared=True)


def app(environ, start_response):
    body = b"%d" % store.increment("visits")
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""


class Machine:
    """One machine, with the service in `service.py` in its home folder.

    Attributes:
        prefix: the arguments that run a program in the machine's network.
    """

    def __init__(self, network: netns.Namespaces, id: int, folder: Path, names: Names) -> None:
        self.id, self.name, self.address = id, f"machine-{id}", network.host(id)
        self.root = folder / self.name
        self.home = self.root / "home"
        self.home.mkdir(parents=True)
        (self.home / "service.py").write_text(SERVICE)
        self.prefix = network.command(id)
        self._network = network
        self._started: list[Process] = []
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        self._environment = inherited | names.environment() | {"HOME": str(self.home), "no_proxy": "*", "NO_PROXY": "*"}
        self._environment |= {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(PACKAGES),
        }

    def _localized(self, text: str) -> str:
        return SYSTEM_FOLDER.sub(lambda folder: f"{self.root}{folder[0]}", text)

    def _command(self, script: str) -> list[str]:
        return [*self.prefix, "bash", "-euc", self._localized(script)]

    def run(self, script: str, *, code: int = 0) -> str:
        """Run a script, check its exit code, and return its output."""
        done = subprocess.run(
            self._command(script), cwd=self.home, env=self._environment, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=3 * HANG_S, check=False,
        )  # fmt: skip
        assert done.returncode == code, f"{script}\n{done.stdout}\n{tail(self.root / 'log')}"
        return done.stdout

    def start(self, script: str) -> Process:
        """Start a script in the background."""
        process = Process(self._command(script), log=self.root / "log", cwd=self.home, env=self._environment)
        self._started.append(process)
        return process

    def receive(self, folder: Path) -> None:
        """Copy a folder of text files from another machine into the home folder, like `scp -r`."""
        (target := self.home / folder.name).mkdir()
        for file in folder.iterdir():
            (target / file.name).write_text(self._localized(file.read_text()))

    def pids(self) -> list[int]:
        """Return the machine's processes, including those that have left their parents."""
        return list(map(int, netns.run("ip", "netns", "pids", self._network.name(self.id)).stdout.split()))

    def power_off(self) -> None:
        def kill_all() -> bool:
            for pid in (pids := self.pids()):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return not pids

        while self._started:
            self._started.pop().end()
        wait_until(kill_all, f"{self.name} is off")


@contextlib.contextmanager
def machines(count: int, folder: Path) -> Iterator[list[Machine]]:
    """Yield connected machines with the ids 1 to `count`. Skips the test if there are no network namespaces."""
    if not netns.available():
        pytest.skip("needs network namespaces")
    ids = tuple(range(1, count + 1))
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(contextlib.closing(netns.Namespaces(ids)))
        made = []
        for id in ids:
            names = Names(folder / f"hosts-{id}")
            names.set({f"machine-{other}": "127.0.1.1" if other == id else network.host(other) for other in ids})
            made.append(Machine(network, id, folder, names))
            stack.callback(made[-1].power_off)
        yield made
