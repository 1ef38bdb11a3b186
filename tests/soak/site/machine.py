"""A simulated machine that runs the Django example under gunicorn, plus `manage.py run_schedules`."""

import contextlib
import shutil
import signal
import threading
from pathlib import Path

from tests.harness.ports import free_port
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.frameworks.instances import ask
from tests.integration.hosts.servers import is_running
from tests.integration.sharing.workers import keepers

WORKERS = 2


class Machine:
    """A web server and a scheduler process with the same environment.

    Attributes:
        balancer: a lock held during each request. No requests are sent unless `is_in_service`.
        kills: a counter that is odd while a worker is being killed.
        commands: all `run_schedules` processes started so far.
    """

    def __init__(self, folder, processes, variables, max_requests):
        self.folder, self.processes, self.port = folder, processes, free_port()
        self.variables = variables | {"DJANGO_SETTINGS_MODULE": "deployed", "TENURE_SCHEDULES": "off"}
        self.variables["XDG_RUNTIME_DIR"] = str(folder)  # give each gunicorn its own control socket
        self.max_requests = max_requests
        self.balancer, self.is_in_service = threading.Lock(), False
        self.kills = 0
        self.server, self.commands = None, []
        shutil.copytree(ROOT / "examples" / "site", folder, ignore=shutil.ignore_patterns("data", "__pycache__"))
        shutil.copytree(Path(__file__).with_name("programs"), folder, dirs_exist_ok=True)

    def start(self):
        options = f"--bind 127.0.0.1:{self.port} --workers {WORKERS} --max-requests {self.max_requests}"
        self.server = self._start(f"gunicorn config.wsgi {options} --timeout {2 * HANG_S:.0f}")
        self.commands.append(self._start("python manage.py run_schedules"))

    def _start(self, command):
        return self.processes.start(command, self.folder, self.variables)

    def enter_service(self):
        wait_until(lambda: ask(self.port, "/ready")[0] == 200, "the site is ready", ignoring=ConnectionError)
        wait_until(lambda: "Running the schedules" in self.commands[-1].log.read_text(), "the command has begun")
        self.is_in_service = True

    def stop(self, job_s):
        """Stop the scheduler first, so that the server stays up while the job finishes."""
        self.commands[-1].send_signal(signal.SIGTERM)
        assert self.commands[-1].wait(job_s + HANG_S) == 0, self.commands[-1].describe()
        with self.balancer:
            self.is_in_service = False
        assert self.server.stop() == 0, self.server.describe()
        wait_until(lambda: not keepers(self.folder), "the keeper ends")

    def migrate(self, *, has_volume):
        """Run `manage.py migrate`, with an empty data directory unless `has_volume`."""
        empty = self.folder / "container" / "data"
        empty.mkdir(parents=True)
        variables = self.variables if has_volume else self.variables | {"TENURE_URL": str(empty)}
        self.processes.run("python manage.py migrate", self.folder, variables)
        shutil.rmtree(empty.parent)

    def workers(self):
        pids = Path(f"/proc/{self.server.pid}/task/{self.server.pid}/children").read_text().split()
        return [pid for pid in map(int, pids) if is_running(pid) and pid not in keepers(self.folder)]

    @contextlib.contextmanager
    def killing(self):
        self.kills += 1
        try:
            yield
        finally:
            self.kills += 1
