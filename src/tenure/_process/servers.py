"""The packages, modules and functions by which tenure recognises each server's activity in stack frames."""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["KNOWN"]


class Server(NamedTuple):
    loading: tuple[str, ...] = ()  # imports the application in order to serve it
    embedding: tuple[str, ...] = ()  # a module that exists only inside the server
    supervising: tuple[str, ...] = ()  # starts workers that re-import the application, and waits for them
    serving: tuple[str, ...] = ()  # serves requests itself, even when called from `supervising` code
    working: tuple[str, ...] = ()  # runs a supervisor's worker
    importing: tuple[str, ...] = ()  # imports the module that is served, and does nothing else
    preparing: tuple[str, ...] = ()  # will run the lifespan of a server that `lifespans.py` can find
    keeping: tuple[str, ...] = ()  # runs a worker that starts the keeper by default
    raising: tuple[str, ...] = ()  # ends the process by raising SIGTERM again


SERVERS = {
    "Celery": Server(loading=("celery.bin.worker", "celery.apps.worker")),
    "Django": Server(loading=("django.core.wsgi", "django.core.asgi")),
    "Flask": Server(
        supervising=("werkzeug._reloader.restart_with_reloader",), working=("werkzeug._reloader.run_with_reloader",)
    ),
    "hypercorn": Server(
        loading=("hypercorn",),
        supervising=("hypercorn.run",),
        serving=("hypercorn.asyncio", "hypercorn.trio"),
        working=("hypercorn.asyncio.run", "hypercorn.trio.run"),
        importing=("hypercorn.utils.load_application",),
    ),
    "uvicorn": Server(
        loading=("uvicorn",),
        supervising=("fastapi_cli", "uvicorn.main", "uvicorn.supervisors"),
        serving=("uvicorn.server",),
        working=("uvicorn._subprocess.subprocess_started",),
        importing=("uvicorn.importer",),
        preparing=(
            *("uvicorn._subprocess.subprocess_started", "uvicorn.importer", "uvicorn.server"),
            *("uvicorn.workers", "uvicorn_worker"),
        ),
        keeping=("uvicorn._subprocess",),
        raising=("uvicorn.server.capture_signals",),
    ),
    "uWSGI and mod_wsgi": Server(embedding=("uwsgi", "mod_wsgi")),
    "others": Server(
        loading=("gunicorn", "daphne", "granian", "waitress"),
        importing=("gunicorn.util.import_app", "granian._internal.load_module"),
    ),
}
KNOWN = Server(*(sum(column, ()) for column in zip(*SERVERS.values(), strict=True)))  # all servers combined
