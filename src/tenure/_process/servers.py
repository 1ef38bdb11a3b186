"""The package, module and function names that tenure looks for on the stack to tell what a server is doing."""

from typing import NamedTuple


class Server(NamedTuple):
    """The names that identify one server's activities.

    Attributes:
        loading: code that imports the application in order to serve it.
        embedding: modules that exist only when Python is embedded in the server.
        supervising: code that starts and waits for workers, each of which imports the application again.
        serving: code that handles requests in this process, even when called from `supervising` code.
        working: code that runs a supervised worker.
        importing: code whose only job is to import the application's module.
        preparing: code that runs before the application's lifespan starts, in a server that `lifespans.py` supports.
        keeping: code that runs a worker in which shared stores use a keeper process by default.
        raising: code that terminates the process by re-raising SIGTERM.
    """

    loading: tuple[str, ...] = ()
    embedding: tuple[str, ...] = ()
    supervising: tuple[str, ...] = ()
    serving: tuple[str, ...] = ()
    working: tuple[str, ...] = ()
    importing: tuple[str, ...] = ()
    preparing: tuple[str, ...] = ()
    keeping: tuple[str, ...] = ()
    raising: tuple[str, ...] = ()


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
