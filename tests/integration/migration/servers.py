"""Runs real Redis and Valkey servers, and tenure commands.

The machine's `redis-server` is always used. TENURE_REDIS_SERVERS names further programs, separated by colons;
`make release-check` uses it for Redis 8 and Valkey.
"""

import contextlib
import os
import signal
import subprocess
import sys

import pytest
import redis
from tests.harness.processes import Process
from tests.harness.redis_server import RedisServer
from tests.harness.waiting import HANG_S, wait_until

OTHER = [pytest.mark.other_server]
OTHER_PROGRAMS = [
    pytest.param(program, marks=OTHER, id="-".join(program.split("/")[-3::2]))
    for program in os.environ.get("TENURE_REDIS_SERVERS", "").split(":")
    if program
] or [pytest.param("", marks=[*OTHER, pytest.mark.skip(reason="needs TENURE_REDIS_SERVERS")])]
PROGRAMS = ["redis-server", *OTHER_PROGRAMS]


class Client(redis.Redis):
    """A client that knows its URL and returns raw replies."""

    def __init__(self, port, db=0):
        super().__init__("127.0.0.1", int(port), db, protocol=2, socket_timeout=HANG_S, socket_connect_timeout=HANG_S)
        self.port, self.url = int(port), f"redis://127.0.0.1:{port}"
        self.response_callbacks = {"INFO": self.response_callbacks["INFO"]}

    def __call__(self, line, *arguments):
        return self.execute_command(*line.split(), *arguments)

    def knows(self, command):
        return self("COMMAND INFO", command) != [None]


def client_of(engine):
    return Client(engine.redis_address.rpartition(":")[2])


@contextlib.contextmanager
def redis_server(program, directory, *options):
    """Start a server and yield a client."""
    settings = ("--repl-diskless-sync-delay", "0", "--sanitize-dump-payload", "yes", "--hz", "100")
    with RedisServer(directory, *settings, *options, program=program) as server, Client(server.port) as client:
        client.dump_file = directory / "dump.rdb"
        yield client


def command_line(*arguments):
    return [sys.executable, "-m", "tenure", *map(str, arguments)]


def tenure(*arguments, code=0):
    """Run a command and return everything that it printed."""
    done = subprocess.run(command_line(*arguments), capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout + done.stderr


class Importer(Process):
    """`tenure import --follow`. `quiet_s` overrides the quiet period required before switchover."""

    def __init__(self, source, target, log, *, quiet_s=None):
        command = command_line("import", "--follow", source.url, target.url)
        if quiet_s is not None:
            patch = f"from tenure.migration import following; following.QUIET_PERIOD_S = {quiet_s}"
            command[1:3] = ["-c", f"{patch}; from tenure.cli import main; main()"]
        super().__init__(command, log=log, stdin=subprocess.DEVNULL)

    def wait_for(self, text):
        wait_until(lambda: text in self.log.read_text() or self.poll() is not None, timeout_s=600)
        assert text in self.log.read_text()

    def switch(self, code=0):
        self.send_signal(signal.SIGUSR1)
        assert self.wait(600) == code, self.log.read_text()
        return self.log.read_text()
