"""The hosts that tenure runs in. A new one is one row."""

from __future__ import annotations

import os
import shutil
import signal
import sys
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from tests.integration.hosts.servers import CeleryWorker, RqWorker, Server, UwsgiServer, WebServer

UWSGI = os.environ.get("TENURE_UWSGI") or str(Path(sys.executable).with_name("uwsgi"))
MOD_WSGI = os.environ.get("TENURE_MOD_WSGI") or "mod_wsgi-express"
# Apache refuses to serve as root. In this namespace root has another number, and still owns its files.
NOT_ROOT = "unshare --map-user=1 --map-group=1 " if os.geteuid() == 0 else ""


@dataclass(frozen=True)
class Host:
    """How to run the application in a server, and what that server promises.

    Attributes:
        needs: the module or program without which the row is skipped.
        command: it may contain {python}, {port}, {stats_port} and {folder}.
        reload: the signal for the main process. None: a new server starts, and then the old one is stopped.
        recycle: the signal on which one worker ends in order and is replaced. None: as `reload`.
        workers: how many processes answer.
        exits_in_order: whether workers run Python's exit hooks. Otherwise only its TTL frees a role.
        may_skip_exit_hooks: whether a worker's release now and then fails to happen, so that the role needs a TTL.
        main_runs_jobs: whether scheduled jobs may run in the main process.
        main_may_have_threads: false if it forks without the GIL, so that a thread there can make a new worker hang.
    """

    needs: str
    command: str
    server: type[Server] = WebServer
    reload: signal.Signals | None = signal.SIGHUP
    recycle: signal.Signals | None = signal.SIGTERM
    stop: signal.Signals = signal.SIGTERM
    workers: int = 2
    exits_in_order: bool = True
    may_skip_exit_hooks: bool = False
    main_runs_jobs: bool = False
    main_may_have_threads: bool = True

    def is_installed(self):
        return bool(find_spec(self.needs) if self.needs.isidentifier() else shutil.which(self.needs))


def gunicorn(options):
    return Host("gunicorn", f"{{python}} -m gunicorn application:wsgi -b 127.0.0.1:{{port}} -w 2 {options}")


def uwsgi(options):
    command = f"{UWSGI} --http-socket 127.0.0.1:{{port}} --module application:wsgi --need-app -M -p 2 {options}"
    command += " --stats 127.0.0.1:{stats_port}"
    return Host(
        UWSGI,
        command,
        UwsgiServer,
        recycle=signal.SIGHUP,
        stop=signal.SIGINT,
        may_skip_exit_hooks=True,
        main_may_have_threads=False,
    )


def celery(pool, **facts):
    command = "{python} -m celery -A celery_tasks -b redis://127.0.0.1:{port} worker -c 2 --without-mingle -P "
    return Host("celery", command + pool, CeleryWorker, reload=None, **facts)


def forking(method):
    return Host("multiprocessing", f"{{python}} forking_server.py {method} {{port}}", main_runs_jobs=True)


HOSTS = {
    "gunicorn-sync": gunicorn(""),
    "gunicorn-sync-preload": gunicorn("--preload"),
    "gunicorn-gthread": gunicorn("--threads 4"),
    "gunicorn-gthread-preload": gunicorn("--threads 4 --preload"),
    "gunicorn-gevent": gunicorn("-k gevent"),
    "gunicorn-gevent-preload": gunicorn("-k gevent --preload"),
    "uwsgi": uwsgi(""),
    "uwsgi-lazy-apps": uwsgi("--lazy-apps"),
    "uwsgi-threads": uwsgi("--threads 4"),
    # By default uvicorn gives up a reload if a new worker needs five seconds, as Python's imports do on a busy machine.
    "uvicorn": Host(
        "uvicorn",
        "{python} uvicorn_server.py application:asgi --port {port} --workers 2 --no-access-log "
        "--timeout-worker-healthcheck 30",
    ),
    "granian": Host(
        "granian",
        "{python} -m granian application:asgi --interface asgi --port {port} --workers 2 --respawn-failed-workers "
        "--respawn-interval 0.5",
    ),
    "mod_wsgi": Host(
        MOD_WSGI,
        f"{NOT_ROOT}{MOD_WSGI} start-server application.py --host 127.0.0.1 --port {{port}} --processes 2 "
        "--server-root {folder}/apache --log-to-terminal",
        reload=signal.SIGUSR1,
        recycle=signal.SIGUSR1,
    ),
    "celery-prefork": celery("prefork", exits_in_order=False),
    "celery-threads": celery("threads", recycle=None, workers=1, main_runs_jobs=True),
    "rq": Host(
        "rq",
        "{python} rq_worker.py worker --url redis://127.0.0.1:{port}",
        RqWorker,
        reload=None,
        exits_in_order=False,
        main_runs_jobs=True,
    ),
    "multiprocessing-fork": forking("fork"),
    "multiprocessing-spawn": forking("spawn"),
}
