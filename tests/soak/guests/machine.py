"""A simulated machine: four gunicorn workers that share a member."""

import json
import time
from pathlib import Path

from tests.harness.waiting import wait_until
from tests.integration.hosts.servers import WebServer, is_running
from tests.integration.hosts.table import Host

from tenure.admin import ask_status
from tenure.errors import TenureError

WORKERS = 4
HUNG_S = 29  # a worker logs its stacks, which fails the campaign, just before gunicorn's default timeouts kill it
COMMAND = f"{{python}} -m gunicorn service:wsgi -c hooks.py -b 127.0.0.1:{{port}} -w {WORKERS}"


class Machine(WebServer):
    """A gunicorn server. Machine 2 uses `--preload`.

    Attributes:
        workers: the processes that must be running; empty while the campaign replaces them.
        longest_exit_s: the longest time that old workers took to exit, after a stop or a reload.
    """

    programs = Path(__file__).with_name("programs")

    def __init__(self, folder, id, members, admin):
        super().__init__(Host("gunicorn", COMMAND + (" --preload" if id == 2 else "")), folder)
        self.id, self.admin = id, admin
        self.workers = set()
        self.longest_exit_s = 0.0
        given = {"cluster": "guests", "member_id": id, "members": list(members.items()), "admin": admin}
        (folder / "machine.json").write_text(json.dumps(given | {"hung_s": HUNG_S}))
        (folder / "diary").touch()

    def diary(self):
        return [json.loads(line) for line in (self.folder / "diary").read_text().split("\n")[:-1]]

    def begun(self):
        return {one["pid"] for one in self.diary() if one["event"] == "begin"}

    def have_seen(self, serial):
        """The processes that have seen this flag, or a later one."""
        return {one["pid"] for one in self.diary() if one["event"] == "flag" and one["serial"] >= serial}

    def renew(self, how):
        """Start or reload the server, and wait until new workers have replaced the old ones."""
        before, old, self.workers = self.begun(), self.workers, set()
        began = time.monotonic()
        how()
        wait_until(lambda: not any(map(is_running, old)), "the old workers exit")
        self.longest_exit_s = max(self.longest_exit_s, time.monotonic() - began)
        wait_until(lambda: len(self.begun() - before) >= WORKERS, "the new workers start")
        self.workers = self.begun() - before
        assert len(self.workers) == WORKERS, f"a new worker of machine {self.id} has exited"

    def stop(self):
        began = time.monotonic()
        super().stop()
        self.longest_exit_s = max(self.longest_exit_s, time.monotonic() - began)

    def check_workers(self):
        gone = [pid for pid in self.workers if not is_running(pid)]
        assert not gone, f"the workers {gone} of machine {self.id} have exited"

    def status(self):
        """Return the member's status, or None if it is unreachable."""
        try:
            return ask_status(self.admin, timeout=0.3)
        except TenureError, OSError:
            return None
