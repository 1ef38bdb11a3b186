"""Real Redis and Valkey servers for tests, on loopback. They are optional for developers and required in CI."""

import os
lazy from pathlib import Path

from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.skips import installed
from tests.harness.waiting import wait_until


class RedisServer(Process):
    """Starts a server without persistence and waits until it is ready. `options` override the defaults."""

    def __init__(self, directory: Path, *options: object, program: str = "redis-server") -> None:
        self.port = free_port()
        command = [installed(program), "--port", self.port, "--bind", "127.0.0.1", "--save", "", *options]
        directory.mkdir(exist_ok=True)
        (log := directory / "log").write_text("")
        environment = os.environ | {
            "LD_PRELOAD": ""
        }  # Redis forks to save a dump, which can break a preloaded sanitizer
        super().__init__(command, log=log, cwd=directory, env=environment)
        try:
            wait_until(lambda: "Ready to accept" in log.read_text() or self.poll() is not None, "the server starts")
            assert self.poll() is None, self.describe()
        except BaseException:
            self.end()
            raise
