"""The application servers under test. To add one, add a row to `HOSTS`."""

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
# Apache refuses to run as root, so map root to another uid in a user namespace.
NOT_ROOT = "unshare --map-user=1 --map-group=1 " if os.geteuid() == 0 else ""


@dataclass(frozen=True)
class Host:
    """How to run the application in a server, and how that server behaves.

    Attributes:
        needs: the required module or program. The row is skipped without it.
        command: may contain {python}, {port}, {stats_port} and {folder}.
        reload: the main process's reload signal, or None to start a new server and stop the old one.
        recycle: the signal that gracefully replaces one worker, or None to reload instead.
        workers: the number of worker processes.
        exits_in_order: whether workers run Python's exit hooks. If not, a role is freed only by its TTL.
        may_skip_exit_hooks: whether workers occasionally skip them, so that the role needs a TTL.
        main_runs_jobs: whether scheduled jobs may run in the main process.
        main_may_have_threads: false if the main process forks without the GIL, so a thread could hang a new worker.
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
    # By default, uvicorn aborts a reload if a worker takes five seconds to start, which happens on a busy machine.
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
