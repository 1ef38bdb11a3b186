"""A web service with a flag, a lock, an elected task and a watcher. `web_service.py` runs it under gunicorn."""

import contextlib
import os
import threading
lazy from collections.abc import Callable
lazy from wsgiref.types import StartResponse, WSGIEnvironment

import tenure

store = tenure.open(
    "data",
    shared=True,
    cluster="web",
    member_id=int(os.environ["MEMBER_ID"]),
    members=dict(enumerate(os.environ["MEMBERS"].split(","), 1)),
    config=tenure.Config(reads="everywhere", stall_limit_s=60, call_timeout_s=60),
)
watched: dict[bytes, bytes | None] = {}


def watch_flags() -> None:
    with store.snapshot() as then:
        watched.update(then.items("flags/"))
        version = then.version
    for change in store.watch("flags/", after=version):
        watched[change.key] = change.value


def schedule() -> None:
    with store.elected("scheduler", ttl=2) as term:
        while not term.lost.wait(0.1):
            store.increment("ticks")


def until_closed(task: Callable[[], None]) -> None:
    with contextlib.suppress(tenure.errors.Closed):
        while True:
            with contextlib.suppress(tenure.errors.Timeout, tenure.errors.OutcomeUnknown, tenure.errors.Compacted):
                task()


def order() -> bytes:
    """Allocate an order number, relying on the lock for uniqueness."""
    with store.lock("orders", ttl=60):
        number = b"%d" % (int(store.get("orders") or 0) + 1)
        store["orders"] = number
    return number


def release() -> bytes:
    return b"%d" % store.increment("flags/release")


ROUTES: dict[str, Callable[[], bytes | None]] = {
    "/plain": lambda: b"1",
    "/flag": lambda: store.get("flags/release", max_age=0.5),
    "/exact": lambda: store.get("flags/release"),
    "/watched": lambda: watched.get(b"flags/release"),
    "/ticks": lambda: store.get("ticks"),
    "/order": order,
    "/release": release,
}


def app(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    body = ROUTES[environ["PATH_INFO"]]() or b"0"
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


for background in (watch_flags, schedule):
    threading.Thread(target=until_closed, args=(background,), daemon=True).start()
