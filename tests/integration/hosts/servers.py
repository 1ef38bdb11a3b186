"""Starts, queries, reloads and stops the servers listed in `table.py`."""

import contextlib
import http.client
import itertools
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import sysconfig
import time
from pathlib import Path

from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.timing import STABLE, without_sync
from tests.harness.waiting import HANG_S, wait_until

import tenure


class Dropped(Exception):
    """The connection closed without a response. The request may have been processed."""


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def has_handler(pid, number):
    try:
        caught = re.search(r"SigCgt:\s*(\w+)", Path(f"/proc/{pid}/status").read_text())[1]
    except OSError:
        return False
    return is_running(pid) and bool(int(caught, 16) >> (number - 1) & 1)


class Server(contextlib.ExitStack):
    """A server whose remaining processes are killed on exit."""

    programs = Path(__file__).with_name("programs")  # copied into the server's folder

    def __init__(self, host, folder):
        super().__init__()
        self.host, self.folder, self.port = host, folder, free_port()
        self.stats_port = free_port()
        self.log = folder / "log"
        self.mains = []  # the newest is last
        shutil.copytree(self.programs, folder, dirs_exist_ok=True)

    def start(self):
        facts = {"python": sys.executable, "port": self.port, "stats_port": self.stats_port, "folder": self.folder}
        # uWSGI after a reload, and Apache, run outside the virtual environment.
        path = [self.folder, Path(tenure.__file__).parents[1], sysconfig.get_path("platlib")]
        path += filter(None, [os.environ.get("PYTHONPATH")])
        # Give each test its own gunicorn control socket.
        variables = {"PYTHONPATH": os.pathsep.join(map(str, path)), "XDG_RUNTIME_DIR": str(self.folder)}
        main = Process(
            [word.format_map(facts) for word in shlex.split(self.host.command)],
            log=self.log,
            cwd=self.folder,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        self.mains.append(self.enter_context(main))

    def recycle(self, worker):
        if self.host.recycle is None:
            self.reload()
        else:
            os.kill(worker, self.host.recycle)

    def reload(self):
        old = self.mains[-1]
        if self.host.reload is None:
            self.start()
            self._stop(old)
        else:
            old.send_signal(self.host.reload)

    def stop(self):
        self._stop(self.mains[-1])

    def _stop(self, main):
        assert main.stop(self.host.stop) == 0

    def ask(self, *call):
        """Call a function of the application and return its result."""
        raise NotImplementedError


class WebServer(Server):
    def ask(self, *call):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=HANG_S)) as connection:
            try:
                wait_until(lambda: self._connects(connection), "the server listens")
                connection.request("GET", "/", headers={"Call": json.dumps(call)})
                response = connection.getresponse()
                body = response.read()
            except ConnectionError as error:
                raise Dropped from error
        assert response.status == 200, body
        return json.loads(body)

    def _connects(self, connection):
        assert self.mains[-1].poll() is None, "the server has ended"
        with contextlib.suppress(ConnectionRefusedError):
            connection.connect()
        return connection.sock


class UwsgiServer(WebServer):
    def stop(self):
        self.await_idle_workers()
        super().stop()

    def await_idle_workers(self):
        """Wait for idle workers, because uWSGI skips exit hooks in a busy one."""
        wait_until(self._is_idle, "all workers are idle")

    def _is_idle(self):
        with (
            socket.create_connection(("127.0.0.1", self.stats_port), HANG_S) as connection,
            connection.makefile() as file,
        ):
            return all(worker["status"] == "idle" for worker in json.load(file)["workers"])


class QueueWorker(Server):
    """A task queue worker that uses a separate store as its broker."""

    def __init__(self, host, folder):
        super().__init__(host, folder)
        self.enter_context(tenure.open(folder / "broker", redis=f"127.0.0.1:{self.port}", config=without_sync(STABLE)))
        self._numbers = itertools.count()

    def ask(self, *call):
        reply = self.folder / f"reply-{next(self._numbers)}"
        self.enqueue([reply.name, *call])
        wait_until(reply.exists, f"the answer to {call}")
        return json.loads(reply.read_text())

    def enqueue(self, arguments):
        raise NotImplementedError


class CeleryWorker(QueueWorker):
    def __init__(self, host, folder):
        from celery import Celery

        super().__init__(host, folder)
        self._client = self.enter_context(Celery(broker=f"redis://127.0.0.1:{self.port}", set_as_current=False))

    def enqueue(self, arguments):
        with self._client.connection_for_write() as connection:
            self._client.send_task("job", arguments, connection=connection, ignore_result=True)

    def recycle(self, worker):
        """Resend the signal until the child's one-shot handler has run.

        A child that has just answered is about to block until its next job. If a signal arrives right before a
        blocking call, Python runs the handler only after that call.
        """

        def has_arrived():
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker, self.host.recycle)
            time.sleep(1)
            return not has_handler(worker, self.host.recycle)

        if self.host.recycle is None:
            super().recycle(worker)
        else:
            wait_until(has_arrived, "the child handles its signal")


class RqWorker(QueueWorker):
    def enqueue(self, arguments):
        import redis
        import rq

        with redis.Redis("127.0.0.1", self.port) as connection:
            rq.Queue(connection=connection).enqueue("application.job", *arguments)

    def recycle(self, worker):
        """Do nothing, because RQ forks a new process for each job."""
