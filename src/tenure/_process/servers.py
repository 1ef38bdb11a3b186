"""The table of what tenure knows about servers. Each cell names packages, modules or functions that frames may show."""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["KNOWN"]


class Server(NamedTuple):
    loading: tuple[str, ...] = ()  # imports the application in order to serve it
    embedding: tuple[str, ...] = ()  # a module that exists only inside the server
    supervising: tuple[str, ...] = ()  # starts workers that import the application anew, and waits for them
    serving: tuple[str, ...] = ()  # answers requests, although it was called by the former
    launching: tuple[str, ...] = ()  # imports the application before it becomes such a supervisor
    keeping: tuple[str, ...] = ()  # runs a worker that starts the keeper by default
    raising: tuple[str, ...] = ()  # ends the process by raising SIGTERM again


SERVERS = {
    "Celery": Server(loading=("celery.bin.worker", "celery.apps.worker")),
    "Django": Server(loading=("django.core.wsgi", "django.core.asgi")),
    "Flask": Server(launching=("flask.cli",), supervising=("werkzeug._reloader.restart_with_reloader",)),
    "hypercorn": Server(
        loading=("hypercorn",), supervising=("hypercorn.run",), serving=("hypercorn.asyncio", "hypercorn.trio")
    ),
    "uvicorn": Server(
        loading=("uvicorn",),
        supervising=("fastapi_cli", "uvicorn.main", "uvicorn.supervisors"),
        serving=("uvicorn.server",),
        keeping=("uvicorn._subprocess",),
        raising=("uvicorn.server.capture_signals",),
    ),
    "uWSGI and mod_wsgi": Server(embedding=("uwsgi", "mod_wsgi")),
    "others": Server(loading=("gunicorn", "daphne", "granian", "waitress")),
}
KNOWN = Server(*(sum(column, ()) for column in zip(*SERVERS.values(), strict=True)))  # all rows in one
